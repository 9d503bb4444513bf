/* TCP socket operations that Node does not offer. The caller owns every descriptor. */
#include "native.h"
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

/* Buffer size for `struct tcp_info`. The kernel fills in the fields that it supports. */
#define INFO_BYTES 256

static int open_socket(void *is_ipv6) {
  int family = *(bool *)is_ipv6 ? AF_INET6 : AF_INET;
  int fd = socket(family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_TCP);
  return fd < 0 ? -errno : fd;
}

static napi_value socket_value(napi_env env, const char *netns, napi_value argument) {
  napi_value result;
  bool is_ipv6;
  if (napi_get_value_bool(env, argument, &is_ipv6) != napi_ok) return throw_errno(env, EINVAL, "tcpSocket");
  int fd = run_in_netns(netns, open_socket, &is_ipv6);
  if (fd < 0) return throw_errno(env, -fd, "tcpSocket");
  if (napi_create_int32(env, fd, &result) == napi_ok) return result;
  close(fd);
  return NULL;
}

/* tcpSocket(isIPv6): returns the descriptor of an unconnected socket */
napi_value js_tcp_socket(napi_env env, napi_callback_info info) {
  napi_value argument;
  return read_arguments(env, info, 1, &argument) ? socket_value(env, NULL, argument) : NULL;
}

/* tcpSocketIn(netns, isIPv6): the same in another network namespace, where the socket stays */
napi_value js_tcp_socket_in(napi_env env, napi_callback_info info) {
  napi_value arguments[2];
  int error;
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  char *netns = read_text(env, arguments[0], &error);
  napi_value result = netns == NULL || error != 0 ? throw_errno(env, error != 0 ? error : EINVAL, "tcpSocket")
                                                  : socket_value(env, netns, arguments[1]);
  free(netns);
  return result;
}

/* setTcpOption(fd, option, value): `option` is a constant from <netinet/tcp.h> */
napi_value js_set_tcp_option(napi_env env, napi_callback_info info) {
  napi_value arguments[3], result;
  int32_t fd, option, value;
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  if (napi_get_value_int32(env, arguments[0], &fd) != napi_ok ||
      napi_get_value_int32(env, arguments[1], &option) != napi_ok ||
      napi_get_value_int32(env, arguments[2], &value) != napi_ok)
    return throw_errno(env, EINVAL, "setTcpOption");
  if (setsockopt(fd, IPPROTO_TCP, option, &value, sizeof value) < 0)
    return throw_errno(env, errno, "setTcpOption");
  return napi_get_undefined(env, &result) == napi_ok ? result : NULL;
}

/* tcpInfo(fd): the bytes of `struct tcp_info` */
napi_value js_tcp_info(napi_env env, napi_callback_info info) {
  napi_value argument, result;
  int32_t fd;
  unsigned char bytes[INFO_BYTES];
  socklen_t length = sizeof bytes;
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  if (napi_get_value_int32(env, argument, &fd) != napi_ok) return throw_errno(env, EINVAL, "tcpInfo");
  if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, bytes, &length) < 0) return throw_errno(env, errno, "tcpInfo");
  return napi_create_buffer_copy(env, length, bytes, NULL, &result) == napi_ok ? result : NULL;
}
