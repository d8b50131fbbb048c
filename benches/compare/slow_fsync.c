/* Preloaded into a broker: each call that makes data durable takes 1 ms longer, as on a cloud volume.
 * Concurrent calls overlap, so this adds latency and does not limit the device's bandwidth. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

constexpr long DELAY_NS = 1'000'000;

static bool is_synchronous(int descriptor) {
    int flags = fcntl(descriptor, F_GETFL);
    return flags != -1 && (flags & O_DSYNC);
}

/* Defines `name`, which waits if `is_durable` holds and then calls the C library's function. */
#define DELAY(result, name, parameters, arguments, is_durable)                     \
    result name parameters {                                                       \
        static typeof(name) *_Atomic next;                                         \
        if (!next) next = dlsym(RTLD_NEXT, #name);                                 \
        struct timespec left = {.tv_nsec = DELAY_NS};                              \
        if (is_durable)                                                            \
            while (clock_nanosleep(CLOCK_MONOTONIC, 0, &left, &left) == EINTR) {}  \
        return next arguments;                                                     \
    }

DELAY(int, fsync, (int fd), (fd), true)
DELAY(int, fdatasync, (int fd), (fd), true)
DELAY(int, syncfs, (int fd), (fd), true)
DELAY(int, msync, (void *start, size_t len, int flags), (start, len, flags), flags & MS_SYNC)
/* Not write and writev: the brokers use them for sockets, which would pay for the check. */
DELAY(ssize_t, pwrite, (int fd, const void *bytes, size_t len, off_t at), (fd, bytes, len, at), is_synchronous(fd))
DELAY(ssize_t, pwrite64, (int fd, const void *bytes, size_t len, off64_t at), (fd, bytes, len, at), is_synchronous(fd))
DELAY(ssize_t, pwritev, (int fd, const struct iovec *parts, int count, off_t at), (fd, parts, count, at), is_synchronous(fd))
DELAY(ssize_t, pwritev64, (int fd, const struct iovec *parts, int count, off64_t at), (fd, parts, count, at), is_synchronous(fd))
