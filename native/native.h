/*
 * Netlink sockets, network namespaces and process spawning for Node. The addon uses only the
 * ABI-stable C Node-API (no C++, and only the libuv functions that libuv.h declares),
 * so one build loads in Node 20 and later, on the main thread and in Workers.
 *
 * Rules for all files in this folder:
 * - There is no global state. Everything belongs to a `struct addon`, one per JavaScript
 *   environment.
 * - Only short-lived threads enter namespaces (namespace.c); libuv and JavaScript threads never do.
 *   A netlink socket stays in the namespace where it was opened.
 * - Only the JavaScript thread touches a `struct nl_socket`, except for `fd`, `wake` and `scratch`,
 *   which one running exchange or one monitor thread uses. Reference counts are therefore not
 *   atomic.
 * - Functions that run off the JavaScript thread return 0 (or a descriptor) or a negative errno.
 */
#ifndef SKEIN_NATIVE_H
#define SKEIN_NATIVE_H

#define NAPI_VERSION 8
#include <node_api.h>
#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/*
 * When glibc moves a function it adds a symbol version that older systems lack, so link to the
 * first version, which all of them have.
 */
#if defined(__GLIBC__) && defined(__x86_64__)
#define FIRST_VERSION(name) __asm__(".symver " #name ", " #name "@GLIBC_2.2.5")
#elif defined(__GLIBC__) && defined(__aarch64__)
#define FIRST_VERSION(name) __asm__(".symver " #name ", " #name "@GLIBC_2.17")
#else
#define FIRST_VERSION(name) struct addon
#endif
FIRST_VERSION(pthread_create);
FIRST_VERSION(pthread_join);
FIRST_VERSION(pthread_sigmask);
FIRST_VERSION(pthread_attr_setstacksize);

/*
 * Larger requests fail with EMSGSIZE. This is the capacity of an 8 MiB send buffer, which the
 * kernel doubles.
 */
#define REQUEST_BYTES_MAX (16u << 20)
/* An exchange whose replies exceed this fails with EOVERFLOW. A million conntrack entries fit. */
#define REPLY_BYTES_MAX (512u << 20)
/*
 * Buffer size for one datagram; a larger one fails with EMSGSIZE. Kernel dumps use at most 32 KiB.
 */
#define DATAGRAM_BYTES_MAX (256u << 10)
/* The largest file that readFile returns. Sysctls are at most one page. */
#define FILE_BYTES_MAX (64u << 10)

struct nl_socket;

/* The state of one JavaScript environment. Freed after the environment and its last socket. */
struct addon {
  size_t references;
  struct nl_socket *sockets;
};

/*
 * Reads one message into a buffer of DATAGRAM_BYTES_MAX. Returns its size, 0 if it should be
 * ignored, or a negative errno.
 */
typedef ssize_t read_function(int fd, uint8_t *buffer);

/*
 * A netlink socket, or a descriptor from `tap_open`, `ping_open` or `attach_open`. All are handled
 * alike.
 */
struct nl_socket {
  struct addon *addon;
  read_function *read;
  struct nl_socket *next, *previous;
  size_t references; /* the JavaScript handle, and a running exchange */
  int fd;            /* the netlink socket or the device; -1 when closed */
  int wake;          /* eventfd; becomes readable when the socket is being closed */
  bool closing;
  bool busy; /* an exchange is running */
  struct monitor *monitor;
  uint8_t *scratch; /* DATAGRAM_BYTES_MAX, allocated at the first exchange */
};

/* socket.c */
struct nl_socket *socket_create(struct addon *addon, read_function *read, int fd, int wake);
void socket_shut(struct nl_socket *socket);
void socket_release(struct nl_socket *socket);
void addon_release(struct addon *addon);
int netlink_open(int protocol, int receive_bytes, int send_bytes);
read_function netlink_read;

/* tap.c */
int tap_open(const char *name);
read_function tap_read;

/* ping.c */
int ping_open(const char *address);
ssize_t ping_write(int fd, const uint8_t *data, size_t bytes);
read_function ping_read;

/* terminal.c */
int attach_open(const char *path);
ssize_t attach_write(int fd, const uint8_t *data, size_t bytes);
read_function attach_read;
napi_value js_open_terminal(napi_env env, napi_callback_info info);
napi_value js_open_console_socket(napi_env env, napi_callback_info info);
napi_value js_receive_terminal(napi_env env, napi_callback_info info);
napi_value js_open_pipe(napi_env env, napi_callback_info info);
napi_value js_resize_terminal(napi_env env, napi_callback_info info);

/* blocking.c */
napi_value js_block_attach_sockets(napi_env env, napi_callback_info info);

/* exchange.c */
struct exchange {
  struct nl_socket *socket;
  uint8_t *request;
  size_t request_bytes;
  uint32_t last_sequence; /* its ACK, ERROR or DONE ends the exchange */
  uint32_t head_sequence; /* its ERROR also ends it; 0 for none (nfnetlink batches) */
  int timeout_ms;
  uint8_t *reply;
  size_t reply_bytes, reply_capacity;
  bool ended, overrun;
};
int exchange_run(struct exchange *exchange);

/* monitor.c */
int monitor_start(napi_env env, struct nl_socket *socket, napi_value callback);
void monitor_set_paused(struct monitor *monitor, bool paused);
void monitor_stop(struct nl_socket *socket);

/* namespace.c */
int run_on_new_thread(int (*run)(void *), void *argument);
int run_in_netns(const char *netns, int (*run)(void *), void *argument);
int netns_create(const char *path);
int netns_remove(const char *path);
int file_read(const char *netns, const char *path, uint8_t **data, size_t *bytes);
int file_write(const char *netns, const char *path, const uint8_t *data, size_t bytes);

/* borrow.c */
int receive_descriptor(int fd, char *text, size_t bytes_max);
int borrow(const char *path, const uint8_t *request, size_t bytes);

/* job.c: runs work off the JavaScript thread and settles a promise */
struct job {
  napi_async_work work;
  napi_deferred deferred;
  const char *name;
  int (*run)(struct job *);                       /* any thread; 0 or negative errno */
  napi_value (*value)(napi_env env, struct job *); /* JavaScript thread, after success; NULL on failure */
  void (*release)(napi_env env, struct job *);    /* JavaScript thread, always; frees the job */
  int result;
};
napi_value job_start(napi_env env, struct job *job);
napi_value throw_errno(napi_env env, int error, const char *operation);
napi_value make_error(napi_env env, int error, const char *operation);

/* addon.c: reads function arguments; the caller frees the results */
bool read_arguments(napi_env env, napi_callback_info info, size_t count, napi_value *arguments);
char *read_text(napi_env env, napi_value value, int *error);
uint8_t *read_bytes(napi_env env, napi_value value, size_t *bytes, int *error);

/* addon.c: the `value` of a job that has no result */
napi_value undefined_value(napi_env env, struct job *job);

/* module.c */
napi_value js_request_module(napi_env env, napi_callback_info info);

/* run.c */
napi_value js_run(napi_env env, napi_callback_info info);
void hide_descriptors(void);

/* replace.c */
napi_value js_replace_mount(napi_env env, napi_callback_info info);
napi_value js_copy_mount(napi_env env, napi_callback_info info);

/* files.c */
napi_value js_list_names(napi_env env, napi_callback_info info);
napi_value js_inspect_files(napi_env env, napi_callback_info info);
napi_value js_create_files(napi_env env, napi_callback_info info);

/* Declares a function of the OpenSSL that Node exports. It is NULL if this Node does not. */
#define OPENSSL extern __attribute__((weak, visibility("default")))
OPENSSL void ERR_clear_error(void);

/* certificate.c */
napi_value js_is_chain_valid(napi_env env, napi_callback_info info);

/* cipher.c */
napi_value js_create_cipher(napi_env env, napi_callback_info info);
napi_value js_encrypt(napi_env env, napi_callback_info info);
napi_value js_decrypt(napi_env env, napi_callback_info info);

/* clock.c */
napi_value js_boot_time_ms(napi_env env, napi_callback_info info);
napi_value js_synchronised_time_ms(napi_env env, napi_callback_info info);

/* watchdog.c */
napi_value js_start_watchdog(napi_env env, napi_callback_info info);
napi_value js_feed_watchdog(napi_env env, napi_callback_info info);

/* memory.c */
napi_value js_external_string(napi_env env, napi_callback_info info);
napi_value js_limit_arenas(napi_env env, napi_callback_info info);
napi_value js_release_memory(napi_env env, napi_callback_info info);

/* peer.c */
napi_value js_peer(napi_env env, napi_callback_info info);

/* tcp.c */
napi_value js_tcp_socket(napi_env env, napi_callback_info info);
napi_value js_tcp_socket_in(napi_env env, napi_callback_info info);
napi_value js_set_tcp_option(napi_env env, napi_callback_info info);
napi_value js_tcp_info(napi_env env, napi_callback_info info);

/* exit.c */
napi_value js_watch_exit(napi_env env, napi_callback_info info);
napi_value js_unwatch_exit(napi_env env, napi_callback_info info);

/* quiet.c */
napi_value js_quiet_open(napi_env env, napi_callback_info info);
napi_value js_quiet_close(napi_env env, napi_callback_info info);
napi_value js_quiet_begin(napi_env env, napi_callback_info info);
napi_value js_quiet_end(napi_env env, napi_callback_info info);

#endif
