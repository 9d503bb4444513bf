/*
 * A library for LD_PRELOAD that gives Skein the clocks of a simulated machine. libfaketime cannot
 * do this: it has one offset for both clocks, and cannot claim that the time is synchronised.
 *
 * CLOCK_BOOTTIME stays real, because the daemon shares it with the keeper and the kernel's timers.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <sys/timex.h>
#include <time.h>
#include <unistd.h>

/* The content of the file that `clock.ts` writes. The offsets are in seconds. */
struct settings {
  int64_t wall_offset;
  int64_t monotonic_offset;
  int64_t is_synchronised;
};

/* NULL in the programs that Skein starts, which inherit the library. */
static const volatile struct settings *settings;

#define REAL(name)                                                                                 \
  ({                                                                                               \
    static __typeof__(name) *next;                                                                 \
    next ? next : (next = dlsym(RTLD_NEXT, #name));                                                \
  })

__attribute__((constructor)) static void map_settings(void) {
  const char *path = getenv("SKEIN_TEST_CLOCK");
  if (path == NULL || strcmp(program_invocation_short_name, "skein") != 0) return;
  int file = open(path, O_RDONLY | O_CLOEXEC);
  void *mapped = mmap(NULL, sizeof *settings, PROT_READ, MAP_SHARED, file, 0);
  if (mapped == MAP_FAILED) abort();
  close(file);
  settings = mapped;
}

static int64_t offset_of(clockid_t clock) {
  if (settings == NULL) return 0;
  if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) return settings->wall_offset;
  if (clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE) return settings->monotonic_offset;
  return 0;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  int result = REAL(clock_gettime)(clock, now);
  if (result == 0) now->tv_sec += offset_of(clock);
  return result;
}

int gettimeofday(struct timeval *now, void *zone) {
  int result = REAL(gettimeofday)(now, zone);
  if (result == 0) now->tv_sec += offset_of(CLOCK_REALTIME);
  return result;
}

time_t time(time_t *result) {
  time_t now = REAL(time)(NULL) + offset_of(CLOCK_REALTIME);
  if (result != NULL) *result = now;
  return now;
}

static struct timespec real_deadline(clockid_t clock, const struct timespec *deadline) {
  return (struct timespec){deadline->tv_sec - offset_of(clock), deadline->tv_nsec};
}

int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock,
                           const struct timespec *deadline) {
  struct timespec real = real_deadline(clock, deadline);
  return REAL(pthread_cond_clockwait)(condition, mutex, clock, &real);
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex,
                           const struct timespec *deadline) {
  /* glibc keeps the condition's clock in this bit. */
  clockid_t clock = condition->__data.__wrefs & 2 ? CLOCK_MONOTONIC : CLOCK_REALTIME;
  return pthread_cond_clockwait(condition, mutex, clock, deadline);
}

int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
  struct timespec real = real_deadline(CLOCK_REALTIME, deadline);
  return REAL(sem_timedwait)(semaphore, &real);
}

/* Skein only ever reads the kernel's state. */
int adjtimex(struct timex *state) {
  if (settings == NULL) return REAL(adjtimex)(state);
  /* The kernel's error estimate stops growing at 16 s. */
  *state = settings->is_synchronised ? (struct timex){.status = STA_PLL}
                                     : (struct timex){.status = STA_UNSYNC, .maxerror = 16000000};
  gettimeofday(&state->time, NULL);
  return settings->is_synchronised ? TIME_OK : TIME_ERROR;
}
