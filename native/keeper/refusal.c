/* Clients of the API while nobody serves it: each is told so and hung up on. */
#define _GNU_SOURCE
#include "keeper.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/* Longest time that a client may take to ask and to hang up. */
#define CLIENT_TIMEOUT_MS 2000

static const char BODY[] =
    "{\"message\":\"the Skein daemon of this node is not running (its containers are); start it again\"}\n";

static void refuse(int fd) {
  char text[512];
  int bytes = snprintf(text, sizeof text,
                       "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\n"
                       "Content-Length: %zu\r\nConnection: close\r\n\r\n%s",
                       sizeof BODY - 1, BODY);
  (void)!send(fd, text, (size_t)bytes, MSG_NOSIGNAL | MSG_DONTWAIT);
  shutdown(fd, SHUT_WR);
}

/* What was not read would reach the client as a broken connection: it is read until it hangs up. */
static void wake(struct watch *watch, bool is_due) {
  char bytes[4096];
  ssize_t length = is_due ? 0 : recv(watch->fd, bytes, sizeof bytes, MSG_DONTWAIT);
  if (length < 0 && errno == EAGAIN) return;
  if (length <= 0) {
    watch_end(watch);
    return;
  }
  /* The first bytes are the beginning of a request, and all requests have the same answer. */
  if (watch->data == NULL) refuse(watch->fd);
  watch->data = watch;
}

void refuse_client(int listener) {
  int fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
  if (fd < 0) return;
  struct watch *watch = watch_begin(POOL_CLIENTS, fd, wake, NULL);
  if (watch == NULL) close(fd);
  else watch->due_ms = now_ms() + CLIENT_TIMEOUT_MS;
}
