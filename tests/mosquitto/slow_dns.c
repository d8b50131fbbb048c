/* Preloaded into a broker: each DNS lookup takes 5 s, as when the first of two name servers is down. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
  typeof(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
  sleep(5);
  return next(name, service, hints, found);
}
