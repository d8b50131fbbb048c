// Preloaded into the broker by ci/instructions: slows the monotonic clock, so that periodic tasks
// rarely run while instructions are counted.
#define _GNU_SOURCE
#include <limits.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

constexpr int SLOWDOWN = 200;
constexpr long long SECOND_NS = 1000000000;
// The kernel compares absolute deadlines with the real clock. Without a lead they would have
// passed already, and threads would spin.
constexpr long long LEAD_NS = 3600 * SECOND_NS;
static long long start_ns;

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  if (result != 0 || clock != CLOCK_MONOTONIC) return result;
  long long now_ns = time->tv_sec * SECOND_NS + time->tv_nsec;
  // Valgrind runs one thread at a time.
  if (start_ns == 0) start_ns = now_ns;
  now_ns = start_ns + LEAD_NS + (now_ns - start_ns) / SLOWDOWN;
  *time = (struct timespec){now_ns / SECOND_NS, now_ns % SECOND_NS};
  return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int timeout_ms) {
  int is_long = timeout_ms < 0 || timeout_ms > INT_MAX / SLOWDOWN;
  return epoll_pwait(epoll, events, count, is_long ? -1 : timeout_ms * SLOWDOWN, NULL);
}
