/* Borrows a socket from the keeper by sending it a request line (see native/keeper/link.c). */
#define _GNU_SOURCE
#include "native.h"
#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

/* The keeper never does anything slow. */
#define REPLY_TIMEOUT_S 5

/*
 * Reads a message from a Unix socket into `text` and returns the descriptor that is attached to it,
 * or a negative errno: -ENOMSG if there is none.
 */
int receive_descriptor(int fd, char *text, size_t bytes_max) {
  char space[CMSG_SPACE(sizeof(int))];
  struct iovec part = {.iov_base = text, .iov_len = bytes_max};
  struct msghdr message = {
      .msg_iov = &part, .msg_iovlen = 1, .msg_control = space, .msg_controllen = sizeof space};
  ssize_t bytes = recvmsg(fd, &message, MSG_CMSG_CLOEXEC);
  if (bytes <= 0) return bytes < 0 ? -errno : -EPIPE;
  struct cmsghdr *header = CMSG_FIRSTHDR(&message);
  if (header == NULL || header->cmsg_type != SCM_RIGHTS) return -ENOMSG;
  int received;
  memcpy(&received, CMSG_DATA(header), sizeof received);
  return received;
}

static int read_reply(int fd) {
  char text[32] = "";
  int result = receive_descriptor(fd, text, sizeof text - 1);
  if (result != -ENOMSG) return result;
  int error = 0;
  for (const char *digit = text; *digit != 0; digit++)
    if (*digit >= '0' && *digit <= '9') error = error * 10 + *digit - '0';
  return error > 0 ? -error : -EPROTO;
}

/* Returns the descriptor, or a negative errno. `request` is one line, including the newline. */
int borrow(const char *path, const uint8_t *request, size_t bytes) {
  struct sockaddr_un address = {.sun_family = AF_UNIX};
  struct timeval timeout = {.tv_sec = REPLY_TIMEOUT_S};
  if (strlen(path) >= sizeof address.sun_path) return -ENAMETOOLONG;
  strcpy(address.sun_path, path);
  int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return -errno;
  setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
  int result;
  if (connect(fd, (struct sockaddr *)&address, sizeof address) < 0 ||
      send(fd, request, bytes, MSG_NOSIGNAL) < 0)
    result = -errno;
  else result = read_reply(fd);
  close(fd);
  return result;
}
