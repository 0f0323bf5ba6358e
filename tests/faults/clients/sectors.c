/* A disk with unreadable sectors. Loaded before a process's libraries, it fails reads with EIO as
 * the file named by FAULTS_SECTORS says, and counts them there. Meanwhile Linux AIO is refused, so
 * that the process reads with pread.
 *
 * The file has five 64-bit numbers in the machine's byte order, then a path that ends with a zero
 * byte. Every `stride`th sector from `first` up to `end` fails, in each file whose path begins
 * with that one, and in hard links to the file that it names. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define SECTOR 4096

struct sectors {
    _Atomic int64_t on;
    _Atomic uint64_t times;
    uint64_t first, end, stride;
    char prefix[2048];
};

static struct sectors *bad;
static ssize_t (*real_pread)(int, void *, size_t, off64_t), (*real_read)(int, void *, size_t);
static long (*real_syscall)(long, ...);

__attribute__((constructor)) static void begin(void) {
    real_pread = (ssize_t(*)(int, void *, size_t, off64_t))dlsym(RTLD_NEXT, "pread64");
    real_read = (ssize_t(*)(int, void *, size_t))dlsym(RTLD_NEXT, "read");
    real_syscall = (long (*)(long, ...))dlsym(RTLD_NEXT, "syscall");
    const char *path = getenv("FAULTS_SECTORS");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *at = mmap(NULL, sizeof *bad, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (at != MAP_FAILED) bad = at;
    close(file);
}

static int is_on(void) { return bad && atomic_load(&bad->on); }

/* An offset of -1 is the file's position. */
static int fails(int file, off64_t offset, size_t bytes) {
    struct stat status;
    if (!is_on() || !bytes || fstat(file, &status) != 0 || !S_ISREG(status.st_mode)) return 0;
    char link[64], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    struct stat named;
    int is_link = stat(bad->prefix, &named) == 0 && named.st_dev == status.st_dev &&
                  named.st_ino == status.st_ino;
    if (!is_link && strncmp(path, bad->prefix, strlen(bad->prefix)) != 0) return 0;
    uint64_t start = offset < 0 ? lseek64(file, 0, SEEK_CUR) : offset, size = status.st_size;
    uint64_t end = start + bytes < size ? start + bytes : size;
    for (uint64_t sector = start / SECTOR; start < end && sector * SECTOR < end; sector++) {
        if (sector >= bad->first && sector < bad->end && (sector - bad->first) % bad->stride == 0) {
            atomic_fetch_add(&bad->times, 1);
            errno = EIO;
            return 1;
        }
    }
    return 0;
}

ssize_t pread64(int file, void *bytes, size_t length, off64_t offset) {
    if (!real_pread) begin();
    return fails(file, offset, length) ? -1 : real_pread(file, bytes, length, offset);
}

ssize_t pread(int file, void *bytes, size_t length, off_t offset) {
    return pread64(file, bytes, length, offset);
}

ssize_t read(int file, void *bytes, size_t length) {
    if (!real_read) begin();
    return fails(file, -1, length) ? -1 : real_read(file, bytes, length);
}

long syscall(long number, ...) {
    if (!real_syscall) begin();
    if (number == SYS_io_submit && is_on()) {
        errno = EAGAIN;
        return -1;
    }
    long a[6];
    va_list arguments;
    va_start(arguments, number);
    for (int i = 0; i < 6; i++) a[i] = va_arg(arguments, long);
    va_end(arguments);
    return real_syscall(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
