//! Writes many borrowed slices with one system call.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::marker::PhantomData;
use std::os::fd::AsRawFd;

/// The slices of one vectored write. Those that are adjacent in memory become one, so only the ends
/// of their union need the alignment of direct I/O.
#[derive(Default)]
pub struct Gather<'a> {
    vectors: Vec<libc::iovec>,
    borrowed: PhantomData<&'a [u8]>,
}

impl<'a> Gather<'a> {
    /// Appends a slice.
    pub fn push(&mut self, slice: &'a [u8]) {
        let address = slice.as_ptr().expose_provenance();
        match self.vectors.last_mut() {
            _ if slice.is_empty() => {}
            Some(last) if last.iov_base.addr() + last.iov_len == address => last.iov_len += slice.len(),
            _ => self
                .vectors
                .push(libc::iovec { iov_base: std::ptr::with_exposed_provenance_mut(address), iov_len: slice.len() }),
        }
    }

    /// Writes all slices, one after another, from byte `offset` of the file on. **Blocks.**
    pub fn write_all_at(mut self, file: &File, mut offset: u64) -> io::Result<()> {
        let mut rest = &mut self.vectors[..];
        while !rest.is_empty() {
            let count = rest.len().min(libc::UIO_MAXIOV as usize) as libc::c_int;
            let position = offset.try_into().map_err(io::Error::other)?;
            // SAFETY: `rest` has `count` vectors. The kernel only reads their bytes, all of which
            // belong to slices that are borrowed for `'a`.
            let result = unsafe { libc::pwritev(file.as_raw_fd(), rest.as_ptr(), count, position) };
            let mut written = match usize::try_from(result).map_err(|_| io::Error::last_os_error()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
                written => written?,
            };
            offset += written as u64;
            while let Some(first) = rest.first_mut() {
                if written < first.iov_len {
                    first.iov_base = first.iov_base.wrapping_byte_add(written);
                    first.iov_len -= written;
                    break;
                }
                written -= first.iov_len;
                rest = &mut rest[1..];
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gathered_write_joins_adjacent_slices_and_has_no_limit_on_their_number() {
        let bytes: Vec<u8> = (0..30_000_u32).map(|n| (n % 251) as u8).collect();
        let slices = bytes.chunks(3).enumerate().filter(|(n, _)| n % 3 != 0).map(|(_, slice)| slice);
        let mut gather = Gather::default();
        slices.clone().for_each(|slice| gather.push(slice));
        assert_eq!(gather.vectors.len(), 3333);
        let file = tempfile::NamedTempFile::new().unwrap();
        gather.write_all_at(file.as_file(), 5).unwrap();
        assert!(std::fs::read(file.path()).unwrap()[5..] == slices.collect::<Vec<_>>().concat());
    }
}
