/*
 * The keeper's main loop. It holds the API socket and the DNS sockets so that they outlive the
 * daemon, and serves them while the daemon is down. The keeper opens the sockets and the daemon
 * borrows them. It listens on SOCKET, in the data directory, and exits when neither the daemon nor
 * any task is left. src/host/keeper/keeper.ts is the daemon's side.
 *
 * A keeper that replaces an older one inherits its sockets as descriptors 3, 4 and so on. The
 * remaining arguments name them in the syntax of `listen` (link.c).
 */
#define _GNU_SOURCE
#include "keeper.h"
#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

/* The API socket, and two DNS sockets for each of about a thousand networks. */
#define HELD_MAX 2048
/* The number of slots in each pool. The daemon's has the link, its connections, inotify and a timer. */
#define DAEMON_WATCHES 32
#define CLIENT_WATCHES 32
#define STREAM_WATCHES 64
#define FORWARD_WATCHES 192
#define WATCHES_MAX (DAEMON_WATCHES + HELD_MAX + CLIENT_WATCHES + STREAM_WATCHES + FORWARD_WATCHES + WITNESS_WATCHES)
#define FIRST_INHERITED_FD 3
/* How long API clients wait for a restarting daemon before they get an error. */
#define RESTART_GRACE_MS 15000
/*
 * The interval between checks for running tasks, and the time that the daemon has for its first
 * connection.
 */
#define TASK_CHECK_MS 2000
#define FIRST_CONNECT_MS 20000
#define BACKLOG 511

/* A held socket and, for a Unix socket, the identity of its file. */
struct held {
  char *spec; /* NULL if the slot is free */
  struct watch *watch;
  dev_t device;
  ino_t inode;
};

static struct watch watches[WATCHES_MAX];
static struct held held[HELD_MAX];
static const char *link_path;
static bool is_daemon_here, does_daemon_answer[SCOPES];
static int64_t daemon_left_ms, task_check_ms;

int64_t now_ms(void) {
  struct timespec time;
  clock_gettime(CLOCK_BOOTTIME, &time);
  return (int64_t)time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

struct watch *watch_begin(enum pool pool, int fd, void (*wake)(struct watch *, bool), void *data) {
  static const int sizes[] = {DAEMON_WATCHES, HELD_MAX, CLIENT_WATCHES, STREAM_WATCHES, FORWARD_WATCHES, WITNESS_WATCHES};
  struct watch *first = watches;
  for (enum pool before = 0; before < pool; before++) first += sizes[before];
  for (struct watch *watch = first; watch < first + sizes[pool]; watch++) {
    if (watch->fd >= 0) continue;
    *watch = (struct watch){.fd = fd, .wake = wake, .data = data};
    return watch;
  }
  return NULL;
}

void watch_end(struct watch *watch) {
  close(watch->fd);
  watch->fd = -1;
}

static enum scope scope_of(const struct held *slot) {
  return strcmp(strrchr(slot->spec, ' '), " local") == 0 ? SCOPE_LOCAL : SCOPE_SWARM;
}

static void on_datagram(struct watch *watch, bool is_due) {
  (void)is_due;
  query_receive(watch->fd, scope_of(watch->data));
}

static void on_connection(struct watch *watch, bool is_due) {
  (void)is_due;
  query_accept(watch->fd, scope_of(watch->data));
}

static void on_client(struct watch *watch, bool is_due) {
  (void)is_due;
  reject_client(watch->fd);
}

/* Enables the sockets that the keeper must serve, which depends on the daemon's state. */
static void choose_watches(void) {
  bool holds_clients = is_daemon_here || now_ms() < daemon_left_ms + RESTART_GRACE_MS;
  for (struct held *slot = held; slot < held + HELD_MAX; slot++) {
    if (slot->spec == NULL) continue;
    if (slot->watch->wake == on_client) slot->watch->is_off = holds_clients;
    else slot->watch->is_off = does_daemon_answer[scope_of(slot)] || !table_is_ready(scope_of(slot));
  }
}

void on_daemon(bool is_here) {
  if (is_daemon_here && !is_here) {
    daemon_left_ms = now_ms();
    task_check_ms = 0;
  }
  is_daemon_here = is_here;
  for (enum scope scope = 0; scope < SCOPES; scope++) set_responder(scope, false);
}

void set_responder(enum scope scope, bool is_daemon) { does_daemon_answer[scope] = is_daemon; }

static bool is_own_file(const struct held *slot, const char *path) {
  struct stat found;
  return stat(path, &found) == 0 && found.st_ino == slot->inode && found.st_dev == slot->device;
}

static int open_socket(const char *spec) {
  char kind[8], host[64];
  unsigned port;
  struct sockaddr_un path = {.sun_family = AF_UNIX};
  struct sockaddr_in address = {.sin_family = AF_INET};
  struct sockaddr *name = (struct sockaddr *)&address;
  socklen_t length = sizeof address;
  bool is_unix = strncmp(spec, "unix ", 5) == 0, is_udp = strncmp(spec, "udp ", 4) == 0;
  if (is_unix) {
    if (strlen(spec + 5) >= sizeof path.sun_path) return -ENAMETOOLONG;
    strcpy(path.sun_path, spec + 5);
    name = (struct sockaddr *)&path;
    length = sizeof path;
  } else if (sscanf(spec, "%7s %63s %u", kind, host, &port) != 3 ||
             inet_pton(AF_INET, host, &address.sin_addr) != 1) return -EINVAL;
  else address.sin_port = htons((uint16_t)port);
  int type = is_udp ? SOCK_DGRAM : SOCK_STREAM, one = 1;
  int fd = socket(name->sa_family, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
  if (fd < 0) return -errno;
  /* Like Node, allow binding while connections of an earlier socket linger. */
  if (!is_unix && !is_udp) setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
  mode_t before = umask(0117); /* owner and group may connect */
  int result = bind(fd, name, length);
  umask(before);
  if (result == 0 && (is_udp || listen(fd, BACKLOG) == 0)) return fd;
  int error = errno;
  close(fd);
  return -error;
}

static struct held *find_held(const char *spec) {
  for (struct held *slot = held; slot < held + HELD_MAX; slot++)
    if (slot->spec != NULL && strcmp(slot->spec, spec) == 0) return slot;
  return NULL;
}

static void release_held(struct held *slot) {
  if (strncmp(slot->spec, "unix ", 5) == 0 && is_own_file(slot, slot->spec + 5)) unlink(slot->spec + 5);
  watch_end(slot->watch);
  free(slot->spec);
  slot->spec = NULL;
}

void drop(const char *spec) {
  struct held *slot = find_held(spec);
  if (slot != NULL) release_held(slot);
}

void drop_unlisted(void) {
  char address[64];
  for (struct held *slot = held; slot < held + HELD_MAX; slot++) {
    if (slot->spec == NULL || slot->watch->wake == on_client || scope_of(slot) != SCOPE_LOCAL) continue;
    if (sscanf(slot->spec, "%*s %63s", address) == 1 && table_get(SCOPE_LOCAL, "l", address) == NULL)
      release_held(slot);
  }
}

/* Holds the open socket `fd` under the name `spec`. Closes it and returns a negative errno on failure. */
static int adopt(const char *spec, int fd) {
  bool is_unix = strncmp(spec, "unix ", 5) == 0;
  struct held *slot = held;
  while (slot < held + HELD_MAX && slot->spec != NULL) slot++;
  void (*wake)(struct watch *, bool) = is_unix ? on_client : spec[0] == 'u' ? on_datagram : on_connection;
  char *copy = slot == held + HELD_MAX ? NULL : strdup(spec);
  struct watch *watch = copy == NULL ? NULL : watch_begin(POOL_HELD, fd, wake, slot);
  if (watch == NULL) {
    close(fd);
    free(copy);
    return -EMFILE;
  }
  *slot = (struct held){.spec = copy, .watch = watch};
  struct stat found;
  if (is_unix && stat(spec + 5, &found) == 0) {
    slot->device = found.st_dev;
    slot->inode = found.st_ino;
  }
  return fd;
}

int hold(const char *spec) {
  bool is_unix = strncmp(spec, "unix ", 5) == 0;
  struct held *slot = find_held(spec);
  if (slot != NULL && (!is_unix || is_own_file(slot, spec + 5))) return slot->watch->fd;
  if (slot != NULL) release_held(slot); /* its file was removed */
  int fd = open_socket(spec);
  return fd < 0 ? fd : adopt(spec, fd);
}

void end(void) {
  deadlines_expire();
  for (struct held *slot = held; slot < held + HELD_MAX; slot++)
    if (slot->spec != NULL) release_held(slot);
  unlink(link_path);
  exit(0);
}

/* Finds the number, quoted or not, that follows a key in JSON text. */
static const char *number_after(const char *text, const char *name) {
  const char *at = strstr(text, name);
  return at == NULL ? "" : at + strlen(name) + strspn(at + strlen(name), "\": ");
}

size_t read_text(int directory, const char *path, char *text, size_t bytes) {
  int fd = openat(directory, path, O_RDONLY | O_CLOEXEC);
  ssize_t length = fd < 0 ? 0 : read(fd, text, bytes - 1);
  if (fd >= 0) close(fd);
  text[length < 0 ? 0 : length] = 0;
  return length < 0 ? 0 : (size_t)length;
}

/*
 * Whether a task's main process is running. Its PID and start time are in the task directory
 * (src/host/process-identity.ts).
 */
static bool is_alive(int tasks, const char *id) {
  char path[NAME_MAX + 16], identity[512];
  snprintf(path, sizeof path, "%s/process.json", id);
  if (read_text(tasks, path, identity, sizeof identity) == 0) return false;
  int pid = atoi(number_after(identity, "\"pid\""));
  return process_presence(pid, atoll(number_after(identity, "\"startTime\""))) != PROCESS_GONE;
}

/* Whether any task in this folder of the data directory is running. */
static bool has_tasks(const char *folder) {
  char path[PATH_MAX];
  snprintf(path, sizeof path, "%.*s/%s", (int)(strrchr(link_path, '/') - link_path), link_path, folder);
  DIR *tasks = opendir(path);
  bool found = false;
  if (tasks == NULL) return false;
  for (struct dirent *entry; !found && (entry = readdir(tasks)) != NULL;)
    found = entry->d_name[0] != '.' && is_alive(dirfd(tasks), entry->d_name);
  closedir(tasks);
  return found;
}

static void check_tasks(void) {
  if (is_daemon_here || now_ms() < task_check_ms) return;
  if (!deadlines_pending() && !has_tasks("tasks") && !has_tasks("containers")) end();
  task_check_ms = now_ms() + TASK_CHECK_MS;
}

/*
 * A daemon connects before it locks the data directory. Release 0.1.0 does not, and it would
 * mistake the keeper for another daemon, so the keeper exits.
 */
static void on_directory(struct watch *watch, bool is_due) {
  (void)is_due;
  char events[4096] __attribute__((aligned(__alignof__(struct inotify_event))));
  ssize_t bytes = read(watch->fd, events, sizeof events);
  for (char *at = events; at < events + bytes;) {
    const struct inotify_event *event = (const struct inotify_event *)at;
    at += sizeof *event + event->len;
    if (event->len == 0 || strcmp(event->name, "daemon.lock") != 0) continue;
    link_wake(watch->data, false); /* its connection may not have been accepted yet */
    if (!link_has_peers()) end();
  }
}

static void watch_directory(struct watch *link) {
  char path[PATH_MAX];
  snprintf(path, sizeof path, "%.*s/", (int)(strrchr(link_path, '/') - link_path), link_path);
  int fd = inotify_init1(IN_CLOEXEC | IN_NONBLOCK);
  if (fd < 0) return;
  if (inotify_add_watch(fd, path, IN_CREATE) < 0 || watch_begin(POOL_DAEMON, fd, on_directory, link) == NULL)
    close(fd);
}

/* Returns the poll timeout: the time until the next deadline or the next check for tasks. */
static int64_t timeout_ms(void) {
  int64_t now = now_ms(), next = is_daemon_here ? now + 3600000 : task_check_ms;
  for (struct watch *watch = watches; watch < watches + WATCHES_MAX; watch++)
    if (watch->fd >= 0 && watch->due_ms != 0 && watch->due_ms < next) next = watch->due_ms;
  return next < now ? 0 : next - now;
}

static void poll_once(void) {
  static struct pollfd polled[WATCHES_MAX];
  static struct watch *owners[WATCHES_MAX];
  nfds_t count = 0;
  choose_watches();
  for (struct watch *watch = watches; watch < watches + WATCHES_MAX; watch++) {
    if (watch->fd < 0 || watch->is_off) continue;
    owners[count] = watch;
    polled[count++] = (struct pollfd){.fd = watch->fd, .events = watch->is_writing ? POLLOUT : POLLIN};
  }
  if (poll(polled, count, (int)timeout_ms()) < 0 && errno != EINTR) {
    deadlines_expire();
    exit(1);
  }
  int64_t now = now_ms();
  for (nfds_t i = 0; i < count; i++) {
    struct watch *watch = owners[i];
    /* An earlier callback may have closed this watch and reused its slot. */
    if (watch->fd < 0 || watch->is_off || watch->fd != polled[i].fd) continue;
    if (polled[i].revents != 0) watch->wake(watch, false);
    else if (watch->due_ms != 0 && watch->due_ms <= now) watch->wake(watch, true);
  }
  check_tasks();
}

/* The usual soft limit of 1,024 descriptors is less than the pools can hold. */
static void raise_file_limit(void) {
  struct rlimit limit;
  if (getrlimit(RLIMIT_NOFILE, &limit) < 0) return;
  limit.rlim_cur = limit.rlim_max;
  (void)setrlimit(RLIMIT_NOFILE, &limit);
}

int main(int count, char **arguments) {
  if (count > 2 && strcmp(arguments[1], "--") == 0) return init_run(arguments + 2);
  if (count < 2 || arguments[1][0] != '/') {
    fputs("usage: skein-keeper SOCKET [INHERITED...]\nThe Skein daemon starts it; see docs/guides/upgrading.md.\n", stderr);
    return 2;
  }
  raise_file_limit();
  signal(SIGPIPE, SIG_IGN);
  signal(SIGHUP, SIG_IGN);
  for (int i = 0; i < WATCHES_MAX; i++) watches[i].fd = -1;
  link_path = arguments[1];
  for (int i = 2; i < count; i++) {
    if (adopt(arguments[i], FIRST_INHERITED_FD + i - 2) >= 0) continue;
    fprintf(stderr, "%s: cannot be held\n", arguments[i]);
    return 1;
  }
  int error = deadlines_open();
  if (error < 0) {
    fprintf(stderr, "cannot create a timer: %s\n", strerror(-error));
    return 1;
  }
  int fd = link_listen(link_path);
  if (fd < 0) {
    fprintf(stderr, "%s: %s\n", link_path, strerror(-fd));
    return 1;
  }
  watch_directory(watch_begin(POOL_DAEMON, fd, link_wake, NULL));
  daemon_left_ms = now_ms();
  task_check_ms = daemon_left_ms + FIRST_CONNECT_MS;
  srand((unsigned)daemon_left_ms);
  /* The parent reads until end of file, which signals that the keeper is ready. */
  int nothing = open("/dev/null", O_RDWR);
  for (int standard = 0; standard < 3; standard++) dup2(nothing, standard);
  if (nothing > 2) close(nothing);
  for (;;) poll_once();
}
