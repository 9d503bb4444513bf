/*
 * Tells a standby that the task of its pair is still running here, whatever state the daemon is in
 * (docs/internals/slot.md#standbys). A query is a datagram with `?` and the pair's ID. The reply
 * has `!` instead, and is sent only while the task's process is alive and not frozen.
 *
 * The sockets are bound to single addresses, so they get the unicast datagrams of a port whose
 * broadcasts go to the daemon.
 */
#define _GNU_SOURCE
#include "keeper.h"
#include <arpa/inet.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define PAIR_BYTES_MAX 64

static struct watch *sockets[WITNESS_WATCHES];
/* The two parts of the last `witness` command. Each task follows a tab. */
static char *endpoints, *tasks;

/* A container without a freezer has no path, and can only be stopped by a signal. */
static bool is_frozen(int pid, const char *freezer) {
  char path[32], text[1024];
  snprintf(path, sizeof path, "/proc/%d/stat", pid);
  read_text(AT_FDCWD, path, text, sizeof text);
  const char *name_end = strrchr(text, ')');
  if (name_end == NULL || name_end[2] == 'T') return true;
  if (freezer[0] == 0) return false;
  read_text(AT_FDCWD, freezer, text, sizeof text);
  return strstr(text, "THAWED") == NULL && strstr(text, "frozen 0") == NULL;
}

static bool is_serving(const char *pair) {
  for (const char *at = tasks; at != NULL; at = strchr(at + 1, '\t')) {
    char id[PAIR_BYTES_MAX + 1], freezer[PATH_MAX] = "";
    int pid;
    long long start_time;
    if (sscanf(at, "\t%64s %d %lld%*[ ]%4095[^\t]", id, &pid, &start_time, freezer) < 3) continue;
    if (strcmp(id, pair) != 0) continue;
    if (process_presence(pid, start_time) == PROCESS_RUNNING && !is_frozen(pid, freezer)) return true;
  }
  return false;
}

static void on_query(struct watch *watch, bool is_due) {
  (void)is_due;
  char text[PAIR_BYTES_MAX + 2];
  struct sockaddr_storage from;
  socklen_t length = sizeof from;
  ssize_t bytes = recvfrom(watch->fd, text, sizeof text - 1, 0, (struct sockaddr *)&from, &length);
  if (bytes < 2 || text[0] != '?') return;
  text[bytes] = 0;
  if (!is_serving(text + 1)) return;
  text[0] = '!';
  (void)!sendto(watch->fd, text, (size_t)bytes, 0, (struct sockaddr *)&from, length);
}

/* Returns NULL on failure. Without an answer, the standby still waits for two minutes. */
static struct watch *open_endpoint(const char *host, uint16_t port) {
  struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = htons(port)};
  struct sockaddr_in6 v6 = {.sin6_family = AF_INET6, .sin6_port = htons(port)};
  bool is_v4 = inet_pton(AF_INET, host, &v4.sin_addr) == 1;
  if (!is_v4 && inet_pton(AF_INET6, host, &v6.sin6_addr) != 1) return NULL;
  int fd = socket(is_v4 ? AF_INET : AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0), one = 1;
  if (fd < 0) return NULL;
  setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
  /* An IPv6 address cannot be bound otherwise while it is tentative. */
  setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &one, sizeof one);
  int result = is_v4 ? bind(fd, (struct sockaddr *)&v4, sizeof v4) : bind(fd, (struct sockaddr *)&v6, sizeof v6);
  struct watch *watch = result < 0 ? NULL : watch_begin(POOL_WITNESS, fd, on_query, NULL);
  if (watch == NULL) close(fd);
  return watch;
}

static void open_endpoints(const char *text) {
  char host[INET6_ADDRSTRLEN + 1];
  unsigned port = 0;
  int used = 0;
  sscanf(text, "%u%n", &port, &used);
  for (struct watch **slot = sockets; slot < sockets + WITNESS_WATCHES; slot++) {
    if (*slot != NULL) watch_end(*slot);
    text += used;
    used = 0;
    *slot = sscanf(text, "%46s%n", host, &used) == 1 ? open_endpoint(host, (uint16_t)port) : NULL;
  }
}

void witness_set(char *arguments) {
  char *list = strchr(arguments, '\t');
  free(tasks);
  tasks = list == NULL ? NULL : strdup(list);
  if (list != NULL) *list = 0;
  if (endpoints != NULL && strcmp(endpoints, arguments) == 0) return;
  free(endpoints);
  endpoints = strdup(arguments);
  open_endpoints(arguments);
}
