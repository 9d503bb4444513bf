/*
 * Sends systemd's watchdog its keep-alive messages (sd_notify(3)), for as long as the event loop
 * runs. A thread does this, so that it continues while the main thread is waiting for the disk or
 * for swap, which a restart would only make worse.
 */
#define _GNU_SOURCE
#include "native.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define CHECKS_PER_TIMEOUT 12
/* A wait for the disk that lasts for ten timeouts counts as a hang too. */
#define EXCUSED_CHECKS_MAX (10 * CHECKS_PER_TIMEOUT)
#define STACK_BYTES (256 * 1024)

static struct sockaddr_un address = {.sun_family = AF_UNIX};
static socklen_t address_bytes;
static int notify_socket;
static uint32_t timeout_ms;
static char *marker_path;
static atomic_bool was_fed;

static int notify(const char *text) {
  return (int)sendto(notify_socket, text, strlen(text), MSG_NOSIGNAL, (struct sockaddr *)&address, address_bytes);
}

/* The state of a process is that of its main thread. */
static bool is_waiting_for_disk(void) {
  char stat[128] = "";
  int fd = open("/proc/self/stat", O_RDONLY | O_CLOEXEC);
  if (fd < 0) return false;
  (void)!read(fd, stat, sizeof stat - 1);
  close(fd);
  return strstr(stat, ") D ") != NULL;
}

static void *keep_alive(void *unused) {
  for (int missed = 0;; missed++) {
    (void)poll(NULL, 0, (int)(timeout_ms / CHECKS_PER_TIMEOUT));
    if (atomic_exchange(&was_fed, false)) missed = 0;
    if (missed == 0 || (missed <= EXCUSED_CHECKS_MAX && is_waiting_for_disk())) notify("WATCHDOG=1");
  }
  return unused;
}

/* systemd ends a hung service with SIGABRT. A core dump would put the swarm's secrets on the disk. */
static void on_abort(int number, siginfo_t *info, void *context) {
  (void)context;
  prctl(PR_SET_DUMPABLE, 0);
  if (info->si_pid == getppid()) close(open(marker_path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
  raise(number);
}

/* Returns 0 or an errno. */
static int start(const char *socket_name) {
  size_t length = strlen(socket_name);
  if (length >= sizeof address.sun_path) return ENAMETOOLONG;
  memcpy(address.sun_path, socket_name, length);
  if (socket_name[0] == '@') address.sun_path[0] = 0; /* an abstract socket */
  address_bytes = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + length);
  notify_socket = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
  if (notify_socket < 0) return errno;
  sigaction(SIGABRT, &(struct sigaction){.sa_sigaction = on_abort, .sa_flags = SA_SIGINFO | SA_RESETHAND}, NULL);
  pthread_t thread;
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  pthread_attr_setstacksize(&attributes, STACK_BYTES);
  int error = pthread_create(&thread, &attributes, keep_alive, NULL);
  pthread_attr_destroy(&attributes);
  if (error != 0) return error;
  char text[48];
  snprintf(text, sizeof text, "WATCHDOG_USEC=%llu", timeout_ms * 1000ULL);
  return notify(text) < 0 ? errno : 0;
}

/* startWatchdog(socket, timeoutMs, markerPath): call it only once */
napi_value js_start_watchdog(napi_env env, napi_callback_info info) {
  napi_value arguments[3];
  int error = 0;
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  char *socket_name = read_text(env, arguments[0], &error);
  marker_path = read_text(env, arguments[2], &error);
  bool has_timeout = napi_get_value_uint32(env, arguments[1], &timeout_ms) == napi_ok;
  error = socket_name != NULL && marker_path != NULL && has_timeout ? start(socket_name) : EINVAL;
  free(socket_name);
  return error == 0 ? NULL : throw_errno(env, error, "startWatchdog");
}

/* feedWatchdog(): shows that the event loop is running */
napi_value js_feed_watchdog(napi_env env, napi_callback_info info) {
  (void)env;
  (void)info;
  atomic_store(&was_fed, true);
  return NULL;
}
