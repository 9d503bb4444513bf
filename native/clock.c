/* Reads the keeper's clock. /proc/uptime shows the same time, but not under LXC, which fakes it. */
#include "native.h"
#include <errno.h>
#include <time.h>

/* bootTimeMs(): milliseconds since boot, including the time spent suspended */
napi_value js_boot_time_ms(napi_env env, napi_callback_info info) {
  (void)info;
  struct timespec now;
  napi_value result;
  if (clock_gettime(CLOCK_BOOTTIME, &now) < 0) return throw_errno(env, errno, "bootTimeMs");
  double ms = (double)now.tv_sec * 1e3 + (double)now.tv_nsec / 1e6;
  return napi_create_double(env, ms, &result) == napi_ok ? result : NULL;
}
