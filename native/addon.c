/* The functions exported to JavaScript, and their clean-up. src/host/addon.ts has their types. */
#include "native.h"
#include <errno.h>
#include <linux/netlink.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#define ARGUMENTS_MAX 6

/* Tags the objects that `open` creates, so that no other object is mistaken for a socket. */
static const napi_type_tag SOCKET_TAG = {0x6b3a1d0c5e7f4421u, 0x9f02c8b7d4a6e813u};

bool read_arguments(napi_env env, napi_callback_info info, size_t count, napi_value *arguments) {
  size_t given = ARGUMENTS_MAX;
  napi_value values[ARGUMENTS_MAX];
  if (napi_get_cb_info(env, info, &given, values, NULL, NULL) != napi_ok) return false;
  memcpy(arguments, values, count * sizeof *values);
  if (given >= count) return true;
  throw_errno(env, EINVAL, "too few arguments");
  return false;
}

/* Returns a string that the caller frees. For undefined and null, returns NULL with `error` 0. */
char *read_text(napi_env env, napi_value value, int *error) {
  napi_valuetype type;
  size_t length;
  *error = EINVAL;
  if (napi_typeof(env, value, &type) != napi_ok) return NULL;
  if (type == napi_undefined || type == napi_null) *error = 0;
  if (type != napi_string || napi_get_value_string_utf8(env, value, NULL, 0, &length) != napi_ok)
    return NULL;
  char *text = malloc(length + 1);
  *error = text == NULL ? ENOMEM : 0;
  if (text != NULL && napi_get_value_string_utf8(env, value, text, length + 1, &length) != napi_ok)
    *error = EINVAL;
  if (text != NULL && strlen(text) != length) *error = EINVAL; /* embedded NUL */
  if (*error == 0) return text;
  free(text);
  return NULL;
}

/*
 * Returns a copy of a Uint8Array, which JavaScript could modify during a job. The caller frees it.
 */
uint8_t *read_bytes(napi_env env, napi_value value, size_t *bytes, int *error) {
  bool is_typed = false;
  napi_typedarray_type type;
  void *data;
  *error = EINVAL;
  if (napi_is_typedarray(env, value, &is_typed) != napi_ok || !is_typed) return NULL;
  if (napi_get_typedarray_info(env, value, &type, bytes, &data, NULL, NULL) != napi_ok) return NULL;
  if (type != napi_uint8_array) return NULL;
  *error = EMSGSIZE;
  if (*bytes > REQUEST_BYTES_MAX) return NULL;
  uint8_t *copy = malloc(*bytes + 1);
  *error = copy == NULL ? ENOMEM : 0;
  if (copy != NULL && *bytes > 0) memcpy(copy, data, *bytes);
  return copy;
}

/* Returns the socket behind a handle. Throws and returns NULL if the value is not a handle. */
static struct nl_socket *read_socket(napi_env env, napi_value value, const char *operation) {
  bool is_socket = false;
  void *socket = NULL;
  if (napi_check_object_type_tag(env, value, &SOCKET_TAG, &is_socket) == napi_ok && is_socket &&
      napi_unwrap(env, value, &socket) == napi_ok)
    return socket;
  /* A value that is not an object has already caused a TypeError. */
  napi_value thrown;
  (void)napi_get_and_clear_last_exception(env, &thrown);
  throw_errno(env, EINVAL, operation);
  return NULL;
}

napi_value undefined_value(napi_env env, struct job *job) {
  (void)job;
  napi_value value = NULL;
  return napi_get_undefined(env, &value) == napi_ok ? value : NULL;
}

/* ---- open(protocol, netns | null, receiveBytes, sendBytes), openTap(netns | null, name),
        openPing(netns | null, address): Promise<handle> ---- */

struct open_job {
  struct job base;
  struct addon *addon;
  char *netns;
  char *name; /* a device name or an address; NULL for a netlink socket */
  int (*open_named)(const char *name);
  read_function *read;
  int protocol, receive_bytes, send_bytes;
  int fd, wake;
};

static int open_here(void *argument) {
  struct open_job *job = argument;
  int fd = job->name != NULL ? job->open_named(job->name)
                             : netlink_open(job->protocol, job->receive_bytes, job->send_bytes);
  if (fd < 0) return fd;
  job->fd = fd;
  return 0;
}

static int open_run(struct job *base) {
  struct open_job *job = (struct open_job *)base;
  job->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
  if (job->wake < 0) return -errno;
  return run_in_netns(job->netns, open_here, job);
}

static void finalize_socket(napi_env env, void *data, void *hint) {
  (void)env;
  (void)hint;
  struct nl_socket *socket = data;
  socket_shut(socket);
  socket_release(socket);
}

static napi_value open_value(napi_env env, struct job *base) {
  struct open_job *job = (struct open_job *)base;
  struct nl_socket *socket = socket_create(job->addon, job->read, job->fd, job->wake);
  if (socket == NULL) return NULL;
  job->fd = job->wake = -1;
  napi_value handle;
  if (napi_create_object(env, &handle) != napi_ok ||
      napi_wrap(env, handle, socket, finalize_socket, NULL, NULL) != napi_ok) {
    finalize_socket(env, socket, NULL);
    return NULL;
  }
  return napi_type_tag_object(env, handle, &SOCKET_TAG) == napi_ok ? handle : NULL;
}

static void open_release(napi_env env, struct job *base) {
  (void)env;
  struct open_job *job = (struct open_job *)base;
  if (job->fd >= 0) close(job->fd);
  if (job->wake >= 0) close(job->wake);
  addon_release(job->addon);
  free(job->netns);
  free(job->name);
  free(job);
}

/* Starts an open job, which takes ownership of `template`'s strings. Throws if `error` is set. */
static napi_value start_open_job(napi_env env, const struct open_job *template, int error) {
  struct addon *addon;
  struct open_job *job = malloc(sizeof *job);
  if (error == 0 && napi_get_instance_data(env, (void **)&addon) != napi_ok) error = EINVAL;
  if (job == NULL || error != 0) {
    free(template->netns);
    free(template->name);
    free(job);
    return throw_errno(env, job == NULL ? ENOMEM : error, "open");
  }
  *job = *template;
  job->base = (struct job){.name = "open", .run = open_run, .value = open_value, .release = open_release};
  job->addon = addon;
  job->fd = job->wake = -1;
  addon->references++;
  return job_start(env, &job->base);
}

static napi_value js_open(napi_env env, napi_callback_info info) {
  napi_value arguments[4];
  int error;
  struct open_job job = {.read = netlink_read};
  if (!read_arguments(env, info, 4, arguments)) return NULL;
  if (napi_get_value_int32(env, arguments[0], &job.protocol) != napi_ok ||
      napi_get_value_int32(env, arguments[2], &job.receive_bytes) != napi_ok ||
      napi_get_value_int32(env, arguments[3], &job.send_bytes) != napi_ok)
    return throw_errno(env, EINVAL, "open");
  job.netns = read_text(env, arguments[1], &error);
  return start_open_job(env, &job, error);
}

/* Reads the namespace and name from the arguments; `job` supplies the open and read functions. */
static napi_value open_named(napi_env env, napi_callback_info info, struct open_job job) {
  napi_value arguments[2];
  int netns_error, name_error;
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  job.netns = read_text(env, arguments[0], &netns_error);
  job.name = read_text(env, arguments[1], &name_error);
  if (job.name == NULL && name_error == 0) name_error = EINVAL;
  return start_open_job(env, &job, netns_error != 0 ? netns_error : name_error);
}

static napi_value js_open_tap(napi_env env, napi_callback_info info) {
  return open_named(env, info, (struct open_job){.open_named = tap_open, .read = tap_read});
}

static napi_value js_open_ping(napi_env env, napi_callback_info info) {
  return open_named(env, info, (struct open_job){.open_named = ping_open, .read = ping_read});
}

static napi_value js_open_attach(napi_env env, napi_callback_info info) {
  return open_named(env, info, (struct open_job){.open_named = attach_open, .read = attach_read});
}

/* ---- exchange(handle, request, lastSequence, headSequence, timeoutMs): Promise<Buffer> ---- */

struct exchange_job {
  struct job base;
  struct exchange exchange;
};

static int exchange_job_run(struct job *base) {
  return exchange_run(&((struct exchange_job *)base)->exchange);
}

static napi_value exchange_value(napi_env env, struct job *base) {
  struct exchange *exchange = &((struct exchange_job *)base)->exchange;
  napi_value value;
  if (napi_create_buffer_copy(env, exchange->reply_bytes, exchange->reply, NULL, &value) != napi_ok)
    return NULL;
  return value;
}

static void exchange_release(napi_env env, struct job *base) {
  (void)env;
  struct exchange *exchange = &((struct exchange_job *)base)->exchange;
  exchange->socket->busy = false;
  socket_release(exchange->socket);
  free(exchange->request);
  free(exchange->reply);
  free(base);
}

static napi_value js_exchange(napi_env env, napi_callback_info info) {
  napi_value arguments[5];
  int error, timeout_ms;
  uint32_t last_sequence, head_sequence;
  size_t bytes;
  if (!read_arguments(env, info, 5, arguments)) return NULL;
  struct nl_socket *socket = read_socket(env, arguments[0], "exchange");
  if (socket == NULL) return NULL;
  if (napi_get_value_uint32(env, arguments[2], &last_sequence) != napi_ok ||
      napi_get_value_uint32(env, arguments[3], &head_sequence) != napi_ok ||
      napi_get_value_int32(env, arguments[4], &timeout_ms) != napi_ok)
    return throw_errno(env, EINVAL, "exchange");
  if (socket->closing) return throw_errno(env, EBADF, "exchange");
  if (socket->busy || socket->monitor != NULL) return throw_errno(env, EBUSY, "exchange");
  uint8_t *request = read_bytes(env, arguments[1], &bytes, &error);
  if (error != 0) return throw_errno(env, error, "exchange");
  struct exchange_job *job = calloc(1, sizeof *job);
  if (job == NULL) {
    free(request);
    return throw_errno(env, ENOMEM, "exchange");
  }
  job->base = (struct job){.name = "exchange", .run = exchange_job_run, .value = exchange_value,
                           .release = exchange_release};
  job->exchange = (struct exchange){.socket = socket, .request = request, .request_bytes = bytes,
                                    .last_sequence = last_sequence, .head_sequence = head_sequence,
                                    .timeout_ms = timeout_ms};
  socket->busy = true;
  socket->references++;
  return job_start(env, &job->base);
}

/* ---- subscribe(handle, group, callback | null): joins a group; a callback starts delivery ---- */

static napi_value js_subscribe(napi_env env, napi_callback_info info) {
  napi_value arguments[3];
  uint32_t group;
  napi_valuetype type;
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  struct nl_socket *socket = read_socket(env, arguments[0], "subscribe");
  if (socket == NULL) return NULL;
  if (napi_get_value_uint32(env, arguments[1], &group) != napi_ok ||
      napi_typeof(env, arguments[2], &type) != napi_ok)
    return throw_errno(env, EINVAL, "subscribe");
  if (socket->closing) return throw_errno(env, EBADF, "subscribe");
  if (socket->busy || (type == napi_function && socket->monitor != NULL))
    return throw_errno(env, EBUSY, "subscribe");
  if (setsockopt(socket->fd, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, &group, sizeof group) < 0)
    return throw_errno(env, errno, "subscribe");
  if (type == napi_function) {
    int error = monitor_start(env, socket, arguments[2]);
    if (error != 0) return throw_errno(env, error, "subscribe");
  }
  return undefined_value(env, NULL);
}

/* ---- receive(handle, callback): starts delivering a device's frames ---- */

static napi_value js_receive(napi_env env, napi_callback_info info) {
  napi_value arguments[2];
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  struct nl_socket *socket = read_socket(env, arguments[0], "receive");
  if (socket == NULL) return NULL;
  int error = socket->closing ? EBADF : socket->monitor != NULL ? EBUSY : 0;
  if (error == 0) error = monitor_start(env, socket, arguments[1]);
  return error == 0 ? undefined_value(env, NULL) : throw_errno(env, error, "receive");
}

/* ---- setPaused(handle, paused): stops or resumes delivery; does nothing after close ---- */

static napi_value js_set_paused(napi_env env, napi_callback_info info) {
  napi_value arguments[2];
  bool paused;
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  struct nl_socket *socket = read_socket(env, arguments[0], "setPaused");
  if (socket == NULL) return NULL;
  if (napi_get_value_bool(env, arguments[1], &paused) != napi_ok) return throw_errno(env, EINVAL, "setPaused");
  if (socket->monitor != NULL) monitor_set_paused(socket->monitor, paused);
  return undefined_value(env, NULL);
}

/* ---- send(handle, bytes): writes a frame or an echo request; returns 0 or an errno ---- */

static napi_value js_send(napi_env env, napi_callback_info info) {
  napi_value arguments[2], result;
  napi_typedarray_type type;
  void *data;
  size_t bytes;
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  struct nl_socket *socket = read_socket(env, arguments[0], "send");
  if (socket == NULL) return NULL;
  if (napi_get_typedarray_info(env, arguments[1], &type, &bytes, &data, NULL, NULL) != napi_ok ||
      type != napi_uint8_array)
    return throw_errno(env, EINVAL, "send");
  ssize_t sent = socket->read == ping_read     ? ping_write(socket->fd, data, bytes)
                 : socket->read == attach_read ? attach_write(socket->fd, data, bytes)
                                               : write(socket->fd, data, bytes);
  int error = sent < 0 ? errno : 0;
  return napi_create_int32(env, error, &result) == napi_ok ? result : NULL;
}

/* ---- close(handle): stops delivery and cancels a running exchange (ECANCELED); idempotent ---- */

static napi_value js_close(napi_env env, napi_callback_info info) {
  napi_value arguments[1];
  if (!read_arguments(env, info, 1, arguments)) return NULL;
  struct nl_socket *socket = read_socket(env, arguments[0], "close");
  if (socket == NULL) return NULL;
  socket_shut(socket);
  return undefined_value(env, NULL);
}

/* ---- readFile(netns | null, path), writeFile(netns | null, path, bytes),
        createNetns(path), removeNetns(path): promises ---- */

struct file_job {
  struct job base;
  char *netns, *path;
  uint8_t *data;
  size_t bytes;
};

static int read_file_run(struct job *base) {
  struct file_job *job = (struct file_job *)base;
  return file_read(job->netns, job->path, &job->data, &job->bytes);
}

static int write_file_run(struct job *base) {
  struct file_job *job = (struct file_job *)base;
  return file_write(job->netns, job->path, job->data, job->bytes);
}

static int create_netns_run(struct job *base) { return netns_create(((struct file_job *)base)->path); }

static int remove_netns_run(struct job *base) { return netns_remove(((struct file_job *)base)->path); }

static napi_value file_value(napi_env env, struct job *base) {
  struct file_job *job = (struct file_job *)base;
  napi_value value;
  if (napi_create_buffer_copy(env, job->bytes, job->data, NULL, &value) != napi_ok) return NULL;
  return value;
}

static void file_release(napi_env env, struct job *base) {
  (void)env;
  struct file_job *job = (struct file_job *)base;
  free(job->netns);
  free(job->path);
  free(job->data);
  free(job);
}

/* Starts a file job, which takes ownership of `template`'s buffers. Throws if `error` is set. */
static napi_value start_file_job(napi_env env, const struct file_job *template, int error) {
  struct file_job *job = malloc(sizeof *job);
  if (job == NULL || error != 0 || template->path == NULL) {
    free(template->netns);
    free(template->path);
    free(template->data);
    free(job);
    return throw_errno(env, job == NULL ? ENOMEM : error == 0 ? EINVAL : error, template->base.name);
  }
  *job = *template;
  job->base.release = file_release;
  return job_start(env, &job->base);
}

static napi_value js_read_file(napi_env env, napi_callback_info info) {
  napi_value arguments[2];
  int netns_error, path_error;
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  struct file_job job = {.base = {.name = "readFile", .run = read_file_run, .value = file_value}};
  job.netns = read_text(env, arguments[0], &netns_error);
  job.path = read_text(env, arguments[1], &path_error);
  return start_file_job(env, &job, netns_error != 0 ? netns_error : path_error);
}

static napi_value js_write_file(napi_env env, napi_callback_info info) {
  napi_value arguments[3];
  int netns_error, path_error, data_error;
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  struct file_job job = {.base = {.name = "writeFile", .run = write_file_run, .value = undefined_value}};
  job.netns = read_text(env, arguments[0], &netns_error);
  job.path = read_text(env, arguments[1], &path_error);
  job.data = read_bytes(env, arguments[2], &job.bytes, &data_error);
  int error = netns_error != 0 ? netns_error : path_error;
  return start_file_job(env, &job, error != 0 ? error : data_error);
}

static napi_value start_netns_job(napi_env env, napi_callback_info info, const char *name,
                                  int (*run)(struct job *)) {
  napi_value arguments[1];
  int error;
  if (!read_arguments(env, info, 1, arguments)) return NULL;
  struct file_job job = {.base = {.name = name, .run = run, .value = undefined_value}};
  job.path = read_text(env, arguments[0], &error);
  return start_file_job(env, &job, error);
}

static napi_value js_create_netns(napi_env env, napi_callback_info info) {
  return start_netns_job(env, info, "createNetns", create_netns_run);
}

static napi_value js_remove_netns(napi_env env, napi_callback_info info) {
  return start_netns_job(env, info, "removeNetns", remove_netns_run);
}

/* ---- borrow(path, request): Promise<descriptor> ---- */

static int borrow_run(struct job *base) {
  struct file_job *job = (struct file_job *)base;
  int fd = borrow(job->path, job->data, job->bytes);
  if (fd < 0) return fd;
  job->bytes = (size_t)fd;
  return 0;
}

static napi_value descriptor_value(napi_env env, struct job *base) {
  napi_value value;
  uint32_t fd = (uint32_t)((struct file_job *)base)->bytes;
  return napi_create_uint32(env, fd, &value) == napi_ok ? value : NULL;
}

static napi_value js_borrow(napi_env env, napi_callback_info info) {
  napi_value arguments[2];
  int path_error, data_error;
  if (!read_arguments(env, info, 2, arguments)) return NULL;
  struct file_job job = {.base = {.name = "borrow", .run = borrow_run, .value = descriptor_value}};
  job.path = read_text(env, arguments[0], &path_error);
  job.data = read_bytes(env, arguments[1], &job.bytes, &data_error);
  return start_file_job(env, &job, path_error != 0 ? path_error : data_error);
}

/* ---- the module ---- */

/* Shuts every socket when the environment is torn down. The last reference frees the memory. */
static void shut_all(void *data) {
  struct addon *addon = data;
  for (struct nl_socket *socket = addon->sockets; socket != NULL; socket = socket->next)
    socket_shut(socket);
  addon_release(addon);
}

NAPI_MODULE_INIT() {
  struct addon *addon = calloc(1, sizeof *addon);
  if (addon == NULL) return throw_errno(env, ENOMEM, "load");
  addon->references = 1;
  /* This covers the programs that child_process starts. */
  (void)pthread_atfork(NULL, NULL, hide_descriptors);
  const napi_property_descriptor functions[] = {
      {"open", NULL, js_open, NULL, NULL, NULL, napi_enumerable, NULL},
      {"openTap", NULL, js_open_tap, NULL, NULL, NULL, napi_enumerable, NULL},
      {"openPing", NULL, js_open_ping, NULL, NULL, NULL, napi_enumerable, NULL},
      {"openAttach", NULL, js_open_attach, NULL, NULL, NULL, napi_enumerable, NULL},
      {"receive", NULL, js_receive, NULL, NULL, NULL, napi_enumerable, NULL},
      {"setPaused", NULL, js_set_paused, NULL, NULL, NULL, napi_enumerable, NULL},
      {"send", NULL, js_send, NULL, NULL, NULL, napi_enumerable, NULL},
      {"exchange", NULL, js_exchange, NULL, NULL, NULL, napi_enumerable, NULL},
      {"subscribe", NULL, js_subscribe, NULL, NULL, NULL, napi_enumerable, NULL},
      {"close", NULL, js_close, NULL, NULL, NULL, napi_enumerable, NULL},
      {"readFile", NULL, js_read_file, NULL, NULL, NULL, napi_enumerable, NULL},
      {"writeFile", NULL, js_write_file, NULL, NULL, NULL, napi_enumerable, NULL},
      {"createNetns", NULL, js_create_netns, NULL, NULL, NULL, napi_enumerable, NULL},
      {"removeNetns", NULL, js_remove_netns, NULL, NULL, NULL, napi_enumerable, NULL},
      {"requestModule", NULL, js_request_module, NULL, NULL, NULL, napi_enumerable, NULL},
      {"borrow", NULL, js_borrow, NULL, NULL, NULL, napi_enumerable, NULL},
      {"run", NULL, js_run, NULL, NULL, NULL, napi_enumerable, NULL},
      {"replaceMount", NULL, js_replace_mount, NULL, NULL, NULL, napi_enumerable, NULL},
      {"copyMount", NULL, js_copy_mount, NULL, NULL, NULL, napi_enumerable, NULL},
      {"listNames", NULL, js_list_names, NULL, NULL, NULL, napi_enumerable, NULL},
      {"inspectFiles", NULL, js_inspect_files, NULL, NULL, NULL, napi_enumerable, NULL},
      {"createFiles", NULL, js_create_files, NULL, NULL, NULL, napi_enumerable, NULL},
      {"createCipher", NULL, js_create_cipher, NULL, NULL, NULL, napi_enumerable, NULL},
      {"encrypt", NULL, js_encrypt, NULL, NULL, NULL, napi_enumerable, NULL},
      {"decrypt", NULL, js_decrypt, NULL, NULL, NULL, napi_enumerable, NULL},
      {"bootTimeMs", NULL, js_boot_time_ms, NULL, NULL, NULL, napi_enumerable, NULL},
      {"synchronisedTimeMs", NULL, js_synchronised_time_ms, NULL, NULL, NULL, napi_enumerable, NULL},
      {"isChainValid", NULL, js_is_chain_valid, NULL, NULL, NULL, napi_enumerable, NULL},
      {"startWatchdog", NULL, js_start_watchdog, NULL, NULL, NULL, napi_enumerable, NULL},
      {"feedWatchdog", NULL, js_feed_watchdog, NULL, NULL, NULL, napi_enumerable, NULL},
      {"externalString", NULL, js_external_string, NULL, NULL, NULL, napi_enumerable, NULL},
      {"limitArenas", NULL, js_limit_arenas, NULL, NULL, NULL, napi_enumerable, NULL},
      {"releaseMemory", NULL, js_release_memory, NULL, NULL, NULL, napi_enumerable, NULL},
      {"peer", NULL, js_peer, NULL, NULL, NULL, napi_enumerable, NULL},
      {"openTerminal", NULL, js_open_terminal, NULL, NULL, NULL, napi_enumerable, NULL},
      {"openConsoleSocket", NULL, js_open_console_socket, NULL, NULL, NULL, napi_enumerable, NULL},
      {"receiveTerminal", NULL, js_receive_terminal, NULL, NULL, NULL, napi_enumerable, NULL},
      {"openPipe", NULL, js_open_pipe, NULL, NULL, NULL, napi_enumerable, NULL},
      {"blockAttachSockets", NULL, js_block_attach_sockets, NULL, NULL, NULL, napi_enumerable, NULL},
      {"resizeTerminal", NULL, js_resize_terminal, NULL, NULL, NULL, napi_enumerable, NULL},
      {"tcpSocket", NULL, js_tcp_socket, NULL, NULL, NULL, napi_enumerable, NULL},
      {"tcpSocketIn", NULL, js_tcp_socket_in, NULL, NULL, NULL, napi_enumerable, NULL},
      {"setTcpOption", NULL, js_set_tcp_option, NULL, NULL, NULL, napi_enumerable, NULL},
      {"tcpInfo", NULL, js_tcp_info, NULL, NULL, NULL, napi_enumerable, NULL},
      {"watchExit", NULL, js_watch_exit, NULL, NULL, NULL, napi_enumerable, NULL},
      {"unwatchExit", NULL, js_unwatch_exit, NULL, NULL, NULL, napi_enumerable, NULL},
      {"quietOpen", NULL, js_quiet_open, NULL, NULL, NULL, napi_enumerable, NULL},
      {"quietClose", NULL, js_quiet_close, NULL, NULL, NULL, napi_enumerable, NULL},
      {"quietBegin", NULL, js_quiet_begin, NULL, NULL, NULL, napi_enumerable, NULL},
      {"quietEnd", NULL, js_quiet_end, NULL, NULL, NULL, napi_enumerable, NULL},
  };
  if (napi_set_instance_data(env, addon, NULL, NULL) != napi_ok ||
      napi_add_env_cleanup_hook(env, shut_all, addon) != napi_ok) {
    free(addon);
    return throw_errno(env, ENOMEM, "load");
  }
  if (napi_define_properties(env, exports, sizeof functions / sizeof *functions, functions) != napi_ok)
    return throw_errno(env, ENOMEM, "load");
  return exports;
}
