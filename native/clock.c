/* Reads the clocks that Node does not offer. */
#include "native.h"
#include <errno.h>
#include <sys/timex.h>
#include <time.h>

/* The kernel reports this error at boot, after the clock is set by hand, and without a time daemon. */
#define UNSYNCHRONISED_ERROR_US 16000000

/*
 * bootTimeMs(): milliseconds since boot, including the time spent suspended. This is the keeper's
 * clock. /proc/uptime shows the same time, but not under LXC, which fakes it.
 */
napi_value js_boot_time_ms(napi_env env, napi_callback_info info) {
  (void)info;
  struct timespec now;
  napi_value result;
  if (clock_gettime(CLOCK_BOOTTIME, &now) < 0) return throw_errno(env, errno, "bootTimeMs");
  double ms = (double)now.tv_sec * 1e3 + (double)now.tv_nsec / 1e6;
  return napi_create_double(env, ms, &result) == napi_ok ? result : NULL;
}

/*
 * synchronisedTimeMs(): the time, or undefined unless the clock is known to be synchronised. Like
 * timedatectl, it ignores STA_UNSYNC, which chrony leaves set unless it has the option rtcsync.
 */
napi_value js_synchronised_time_ms(napi_env env, napi_callback_info info) {
  (void)info;
  struct timex state = {0};
  napi_value result;
  if (adjtimex(&state) < 0 || state.maxerror >= UNSYNCHRONISED_ERROR_US) return NULL;
  double ms = (double)state.time.tv_sec * 1e3 + (double)state.time.tv_usec / (state.status & STA_NANO ? 1e6 : 1e3);
  return napi_create_double(env, ms, &result) == napi_ok ? result : NULL;
}
