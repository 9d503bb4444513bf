/*
 * Pipes and pseudo-terminals for exec processes, and conmon's attach socket, which carries the streams
 * of a container's main process. It is a sequenced-packet socket. Packets sent to it are the container's
 * input. Packets received from it start with a stream number (2 or 3), followed by the output.
 */
#define _GNU_SOURCE
#include "native.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define LENGTH_BYTES 4

#ifndef TIOCGPTPEER
#define TIOCGPTPEER _IO('T', 0x41)
#endif

static int connect_in(int directory, const char *name) {
  struct sockaddr_un address = {.sun_family = AF_UNIX};
  /* A socket address holds only 108 bytes, and the full path may be longer. */
  int length = snprintf(address.sun_path, sizeof address.sun_path, "/proc/self/fd/%d/%s", directory, name);
  if (length >= (int)sizeof address.sun_path) return -ENAMETOOLONG;
  int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
  if (fd < 0) return -errno;
  if (connect(fd, (struct sockaddr *)&address, sizeof address) == 0) return fd;
  int error = errno;
  close(fd);
  return -error;
}

int attach_open(const char *path) {
  const char *slash = strrchr(path, '/');
  if (slash == NULL || slash == path) return -EINVAL;
  char *parent = strndup(path, (size_t)(slash - path));
  if (parent == NULL) return -ENOMEM;
  int directory = open(parent, O_PATH | O_DIRECTORY | O_CLOEXEC);
  int result = directory < 0 ? -errno : connect_in(directory, slash + 1);
  if (directory >= 0) close(directory);
  free(parent);
  return result;
}

/*
 * Reads one packet, prefixed with its big-endian length. Returns -EPIPE when the container has
 * exited.
 */
ssize_t attach_read(int fd, uint8_t *buffer) {
  ssize_t got = recv(fd, buffer + LENGTH_BYTES, DATAGRAM_BYTES_MAX - LENGTH_BYTES, MSG_DONTWAIT);
  /* conmon exited with input unread. The kernel reports that once, ahead of the output that is still queued. */
  if (got < 0 && errno == ECONNRESET) return 0;
  if (got < 0) return -errno;
  if (got == 0) return -EPIPE;
  for (int index = 0; index < LENGTH_BYTES; index++)
    buffer[index] = (uint8_t)((size_t)got >> (8 * (LENGTH_BYTES - 1 - index)));
  return got + LENGTH_BYTES;
}

/* An empty write closes the container's input. */
ssize_t attach_write(int fd, const uint8_t *data, size_t bytes) {
  return bytes == 0 ? shutdown(fd, SHUT_WR) : send(fd, data, bytes, MSG_NOSIGNAL);
}

/*
 * ---- openTerminal(): returns the descriptors [our side, the program's side], which the caller
 * closes ----
 */

/* Makes our side non-blocking and opens the program's side. Closes our side on failure. */
static int open_program_side(int sides[2]) {
  int unlocked = 0;
  if (ioctl(sides[0], TIOCSPTLCK, &unlocked) == 0 && fcntl(sides[0], F_SETFL, O_NONBLOCK) == 0) {
    sides[1] = ioctl(sides[0], TIOCGPTPEER, O_RDWR | O_NOCTTY | O_CLOEXEC);
    if (sides[1] >= 0) return 0;
  }
  int error = errno;
  close(sides[0]);
  return error;
}

static int open_terminal(int sides[2]) {
  sides[0] = open("/dev/ptmx", O_RDWR | O_NOCTTY | O_CLOEXEC);
  return sides[0] < 0 ? errno : open_program_side(sides);
}

static napi_value descriptor_pair(napi_env env, const int sides[2]) {
  napi_value result, side;
  if (napi_create_array_with_length(env, 2, &result) != napi_ok) return NULL;
  for (uint32_t index = 0; index < 2; index++)
    if (napi_create_int32(env, sides[index], &side) != napi_ok || napi_set_element(env, result, index, side) != napi_ok)
      return NULL;
  return result;
}

napi_value js_open_terminal(napi_env env, napi_callback_info info) {
  (void)info;
  int sides[2];
  int error = open_terminal(sides);
  return error == 0 ? descriptor_pair(env, sides) : throw_errno(env, error, "openTerminal");
}

/* ---- openConsoleSocket(path): returns a listening socket's descriptor, which the caller closes ---- */

static int open_console_socket(const char *path) {
  struct sockaddr_un address = {.sun_family = AF_UNIX};
  if (strlen(path) >= sizeof address.sun_path) return -ENAMETOOLONG;
  strcpy(address.sun_path, path);
  int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
  if (fd < 0) return -errno;
  if (bind(fd, (struct sockaddr *)&address, sizeof address) == 0 && listen(fd, 1) == 0) return fd;
  int error = errno;
  close(fd);
  return -error;
}

napi_value js_open_console_socket(napi_env env, napi_callback_info info) {
  napi_value argument, result;
  int error;
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  char *path = read_text(env, argument, &error);
  int fd = path == NULL ? -EINVAL : open_console_socket(path);
  free(path);
  if (fd < 0) return throw_errno(env, -fd, "openConsoleSocket");
  return napi_create_int32(env, fd, &result) == napi_ok ? result : NULL;
}

/*
 * ---- receiveTerminal(socket): like openTerminal, but for the terminal that was sent to a console
 * socket. It does not wait, and returns undefined if none was sent. ----
 */

static int receive_terminal(int listener, int sides[2]) {
  int connection = accept4(listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
  if (connection < 0) return errno;
  char ignored;
  sides[0] = receive_descriptor(connection, &ignored, sizeof ignored);
  close(connection);
  return sides[0] < 0 ? -sides[0] : open_program_side(sides);
}

napi_value js_receive_terminal(napi_env env, napi_callback_info info) {
  napi_value argument;
  int32_t listener;
  int sides[2];
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  if (napi_get_value_int32(env, argument, &listener) != napi_ok) return throw_errno(env, EINVAL, "receiveTerminal");
  int error = receive_terminal(listener, sides);
  if (error == EAGAIN || error == EPIPE) return NULL;
  return error == 0 ? descriptor_pair(env, sides) : throw_errno(env, error, "receiveTerminal");
}

/* ---- openPipe(): returns the descriptors [read end, write end], which the caller closes ---- */

napi_value js_open_pipe(napi_env env, napi_callback_info info) {
  (void)info;
  int ends[2];
  return pipe2(ends, O_CLOEXEC) == 0 ? descriptor_pair(env, ends) : throw_errno(env, errno, "openPipe");
}

/* ---- resizeTerminal(descriptor, rows, columns): returns 0 or an errno ---- */

napi_value js_resize_terminal(napi_env env, napi_callback_info info) {
  napi_value arguments[3], result;
  int32_t fd;
  uint32_t rows, columns;
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  if (napi_get_value_int32(env, arguments[0], &fd) != napi_ok ||
      napi_get_value_uint32(env, arguments[1], &rows) != napi_ok ||
      napi_get_value_uint32(env, arguments[2], &columns) != napi_ok)
    return throw_errno(env, EINVAL, "resizeTerminal");
  struct winsize size = {.ws_row = (unsigned short)rows, .ws_col = (unsigned short)columns};
  int error = ioctl(fd, TIOCSWINSZ, &size) < 0 ? errno : 0;
  return napi_create_int32(env, error, &result) == napi_ok ? result : NULL;
}
