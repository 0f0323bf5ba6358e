//! The codecs: round trips, limits, and framing that clients cannot read.

use super::*;

fn text() -> Vec<u8> {
    (0..40_000u32).flat_map(|n| (n / 7).to_be_bytes()).collect()
}

#[test]
fn every_codec_round_trips() {
    for compression in Compression::ALL {
        for plain in [text(), b"short".to_vec(), vec![]] {
            let compressed_bytes = Bytes::from(compression.compress(&plain).expect("compresses"));
            let decompressed = compression.decompress(&compressed_bytes, plain.len()).expect("decompresses");
            assert_eq!(decompressed, plain, "{compression}");
        }
    }
}

#[test]
fn a_bomb_stops_at_the_limit() {
    let bomb = vec![0; 8 << 20];
    for compression in &Compression::ALL[1..] {
        let compressed_bytes = Bytes::from(compression.compress(&bomb).expect("compresses"));
        let result = compression.decompress(&compressed_bytes, 1 << 20);
        assert!(matches!(result, Err(CompressionError::TooLarge { .. })), "{compression}: {result:?}");
    }
}

#[test]
fn truncated_or_garbage_input_is_an_error() {
    for compression in &Compression::ALL[1..] {
        let mut compressed_bytes = compression.compress(&text()).expect("compresses");
        compressed_bytes.truncate(compressed_bytes.len() / 2);
        let result = compression.decompress(&compressed_bytes.into(), 1 << 20);
        assert!(matches!(result, Err(CompressionError::Codec { .. })), "{compression}");
        let garbage = compression.decompress(&Bytes::from_static(b"\x7f not packed at all"), 1 << 20);
        assert!(garbage.is_err(), "{compression}");
    }
}

#[test]
fn a_snappy_block_that_declares_an_impossible_length_is_refused() {
    let claims_a_gigabyte = Bytes::from_static(&[0x80, 0x80, 0x80, 0x80, 0x04, 0, 0]);
    let result = Compression::Snappy.decompress(&claims_a_gigabyte, usize::MAX);
    assert!(matches!(result, Err(CompressionError::Codec { .. })), "{result:?}");
}

#[test]
fn snappy_without_framing_is_read_too() {
    let raw = snap::raw::Encoder::new().compress_vec(&text()).expect("compresses");
    assert_eq!(Compression::Snappy.decompress(&raw.into(), 1 << 20).expect("decompresses"), text());
}

/// Decompresses without keeping the output; returns its size.
fn stream(compression: Compression, compressed: &[u8], limits: DecompressionLimits) -> Result<usize, CompressionError> {
    let mut decompressor = Decompressor::new(compression, compressed, limits);
    loop {
        match decompressor.chunk()?.len() {
            0 => return Ok(decompressor.position()),
            length => decompressor.consume(length),
        }
    }
}

fn lz4_frame(frame: FrameInfo, plain: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn zstd_frame(window_log: u32, plain: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(window_log).unwrap();
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn a_stream_may_be_far_larger_than_its_memory() {
    let limits = DecompressionLimits { memory_bytes: 2 << 20, ..DecompressionLimits::of(12 << 20) };
    for compression in Compression::ALL {
        let compressed = compression.compress(&vec![7; limits.plain_bytes]).unwrap();
        assert_eq!(stream(compression, &compressed, limits).unwrap(), limits.plain_bytes, "{compression}");
    }
}

#[test]
fn a_large_window_or_block_counts_only_when_the_data_fills_it() {
    let tight = DecompressionLimits { memory_bytes: 2 << 20, ..DecompressionLimits::of(usize::MAX) };
    let ample = DecompressionLimits { memory_bytes: 4 << 20, ..tight };
    for bytes in [1000, 3 << 19, 3 << 20] {
        let plain = vec![7; bytes];
        for (compression, compressed) in [
            (Compression::Zstd, zstd_frame(27, &plain)),
            (Compression::Lz4, lz4_frame(FrameInfo::new().block_size(BlockSize::Max4MB), &plain)),
            (Compression::Snappy, snap::raw::Encoder::new().compress_vec(&plain).unwrap()),
        ] {
            compression.check_framing(&compressed).unwrap();
            assert_eq!(stream(compression, &compressed, ample).unwrap(), bytes, "{compression}");
            match stream(compression, &compressed, tight) {
                Ok(length) => assert!(length == bytes && bytes <= tight.memory_bytes, "{compression}: {bytes}"),
                Err(CompressionError::TooLarge { limit, .. }) => assert!(limit == tight.memory_bytes && bytes > limit),
                Err(error) => panic!("{error}"),
            }
        }
    }
}

#[test]
fn every_lz4_frame_option_of_the_clients_is_read_and_verified() {
    let random: Vec<u8> = (0..100_000u32).map(|n| (crc32c::crc32c(&n.to_be_bytes()) >> 9) as u8).collect();
    let plain = [text(), random].concat();
    let frame = FrameInfo::new().block_size(BlockSize::Max64KB).content_size(Some(plain.len() as u64));
    for frame in [frame.clone().content_checksum(true), frame.block_checksums(true)] {
        let compressed = lz4_frame(frame, &plain);
        Compression::Lz4.check_framing(&compressed).unwrap();
        assert_eq!(Compression::Lz4.decompress(&compressed.clone().into(), 1 << 20).unwrap(), plain);
        for at in (0..20).chain([compressed.len() - 100, compressed.len() - 1]) {
            let mut damaged = compressed.clone();
            damaged[at] ^= 1;
            let checked = Compression::Lz4.check_framing(&damaged);
            let read = checked.and_then(|()| stream(Compression::Lz4, &damaged, DecompressionLimits::of(1 << 20)));
            assert!(read.is_err(), "byte {at}");
        }
    }
}

#[test]
fn framing_that_a_client_cannot_read_is_refused_but_stays_readable_here() {
    let lz4 = Compression::Lz4.compress(&text()).unwrap();
    let linked = FrameInfo::new().block_mode(BlockMode::Linked).block_size(BlockSize::Max64KB);
    let mut snappy = Compression::Snappy.compress(&text()).unwrap();
    snappy[11] = 0;
    for (what, compression, compressed) in [
        ("linked blocks", Compression::Lz4, lz4_frame(linked, &text())),
        ("no end mark", Compression::Lz4, lz4[..lz4.len() - 4].to_vec()),
        ("trailing bytes", Compression::Lz4, [&lz4[..], b"x"].concat()),
        ("version 0", Compression::Snappy, snappy),
    ] {
        assert!(compression.check_framing(&compressed).is_err(), "{what}");
        assert_eq!(compression.decompress(&compressed.into(), 1 << 20).unwrap(), text(), "{what}");
    }
    assert!(Compression::Zstd.check_framing(&zstd_frame(28, b"x")).is_err(), "a window of 256 MiB");
}

#[test]
fn a_stored_lz4_frame_may_end_after_a_block_but_not_within_one() {
    let frame = lz4_frame(FrameInfo::new().content_checksum(true), &text());
    let blocks = &frame[..frame.len() - 8];
    assert_eq!(Compression::Lz4.decompress(&blocks.to_vec().into(), 1 << 20).unwrap(), text());
    for missing in 1..8 {
        let cut = &blocks[..blocks.len() - missing];
        let mut decompressor = Decompressor::new(Compression::Lz4, cut, DecompressionLimits::of(1 << 20));
        let mut read = Vec::new();
        while let Ok(chunk) = decompressor.chunk() {
            assert!(!chunk.is_empty(), "no error without the last {missing} bytes");
            read.extend_from_slice(chunk);
            let length = chunk.len();
            decompressor.consume(length);
        }
        assert!(text().starts_with(&read), "invented bytes in place of the last {missing}");
    }
}

#[test]
fn concatenated_zstd_frames_and_gzip_members_are_one_stream() {
    for compression in [Compression::Zstd, Compression::Gzip] {
        let parts = [&text()[..], b"", b"end"];
        let compressed = parts.map(|part| compression.compress(part).unwrap()).concat();
        compression.check_framing(&compressed).unwrap();
        assert_eq!(compression.decompress(&compressed.into(), 1 << 20).unwrap(), parts.concat());
    }
}

#[test]
fn an_abandoned_stream_does_not_disturb_the_next() {
    let compressed = zstd_frame(20, &text());
    let limits = DecompressionLimits::of(1 << 20);
    for _ in 0..3 {
        let mut abandoned = Decompressor::new(Compression::Zstd, &compressed[..compressed.len() - 1], limits);
        abandoned.chunk().unwrap();
        drop(abandoned);
        assert_eq!(stream(Compression::Zstd, &compressed, limits).unwrap(), text().len());
    }
}
