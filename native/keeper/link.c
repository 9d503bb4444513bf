/*
 * The daemon's connection: a line protocol on a Unix socket that only the daemon's user can open.
 *
 *   listen udp|tcp ADDRESS PORT   replies `ok` with the socket attached, or `error ERRNO`
 *   listen unix PATH              likewise
 *   drop …                        closes the socket that `listen …` opened
 *   version                       replies `version NUMBER`
 *   daemon                        marks this connection as the daemon's
 *   renew                         starts a new name table
 *   =KEY VALUE, -KEY              sets or removes an entry (see names.c)
 *   ready                         switches to the new table
 *   names daemon | names keeper   selects which process answers DNS queries
 *   deadline ID PID START MS      kills a task's process at MS on CLOCK_BOOTTIME, replacing the
 *                                 task's previous deadline; replies `ok` or `error ERRNO`
 *   thaw ID MS HOW…               resumes a paused task at MS, replacing the deadline with this ID.
 *                                 Each word of HOW follows a tab: `write FILE TEXT` or `run COMMAND…`
 *   forget ID                     removes a deadline
 *   witness PORT ADDRESS… TASK…   answers standbys on these addresses, for these tasks only. Each
 *                                 task follows a tab, as `PAIR PID START [FREEZER-FILE]`
 *   end                           kills the tasks that have a deadline, and stops the keeper
 *
 * The commands from `renew` to `names` apply to the swarm's names. Since version 3, they apply to
 * the node-local networks if they start with `local `, and a socket belongs to those networks if
 * its name ends with ` local`. `local ready` also closes the sockets that the new table does not
 * list, which a previous daemon has left behind.
 *
 * Deadlines exist since version 4. START is the start time of the process, in clock ticks.
 * `witness` exists since version 5, and `thaw` since version 6.
 *
 * A keeper may be older than its daemon, so commands never change their meaning, and unknown ones
 * are ignored.
 */
#define _GNU_SOURCE
#include "keeper.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

/* Far more than a name with every address of a node's subnet needs. */
#define LINE_BYTES_MAX (1 << 20)

struct peer {
  size_t used, size;
  char *text;
};

static struct watch *daemon_watch;
static int peers;

bool link_has_peers(void) { return peers > 0; }

/*
 * Binds to a temporary name and then renames it, so that the keeper being replaced stays reachable
 * if this one fails.
 */
int link_listen(const char *path) {
  struct sockaddr_un address = {.sun_family = AF_UNIX};
  if (strlen(path) >= sizeof address.sun_path) return -ENAMETOOLONG;
  strcpy(address.sun_path, path);
  address.sun_path[strlen(path) - 1] = '~';
  unlink(address.sun_path);
  int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
  if (fd < 0) return -errno;
  mode_t before = umask(0177);
  int result = bind(fd, (struct sockaddr *)&address, sizeof address);
  umask(before);
  if (result == 0 && listen(fd, 16) == 0 && rename(address.sun_path, path) == 0) return fd;
  int error = errno;
  close(fd);
  return -error;
}

/* Replies with an error if `result` is negative, and otherwise attaches `held` unless it is negative. */
static void answer(int fd, int result, int held) {
  char text[32], space[CMSG_SPACE(sizeof(int))] = {0};
  int bytes = result < 0 ? snprintf(text, sizeof text, "error %d\n", -result) : snprintf(text, sizeof text, "ok\n");
  struct iovec part = {.iov_base = text, .iov_len = (size_t)bytes};
  struct msghdr message = {.msg_iov = &part, .msg_iovlen = 1};
  if (held >= 0) {
    message.msg_control = space;
    message.msg_controllen = sizeof space;
    struct cmsghdr *header = CMSG_FIRSTHDR(&message);
    header->cmsg_level = SOL_SOCKET;
    header->cmsg_type = SCM_RIGHTS;
    header->cmsg_len = CMSG_LEN(sizeof(int));
    memcpy(CMSG_DATA(header), &held, sizeof held);
  }
  (void)!sendmsg(fd, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
}

static void answer_version(int fd) {
  static const char text[] = "version " KEEPER_VERSION "\n";
  (void)!send(fd, text, sizeof text - 1, MSG_NOSIGNAL | MSG_DONTWAIT);
}

static void run_names_command(enum scope scope, char *line) {
  char *value = strchr(line, ' ');
  if (line[0] == '=' && value != NULL) {
    *value = 0;
    table_set(scope, line + 1, value + 1);
  } else if (line[0] == '-') table_set(scope, line + 1, NULL);
  else if (strcmp(line, "renew") == 0) table_renew(scope);
  else if (strcmp(line, "ready") == 0) {
    table_swap(scope);
    if (scope == SCOPE_LOCAL) drop_unlisted();
  } else if (strcmp(line, "names daemon") == 0) set_responder(scope, true);
  else if (strcmp(line, "names keeper") == 0) set_responder(scope, false);
}

static void run_command(struct watch *watch, char *line) {
  if (strncmp(line, "listen ", 7) == 0) {
    int held = hold(line + 7);
    answer(watch->fd, held, held);
  } else if (strncmp(line, "deadline ", 9) == 0) answer(watch->fd, deadline_set(line + 9), -1);
  else if (strncmp(line, "thaw ", 5) == 0) deadline_set_thaw(line + 5);
  else if (strncmp(line, "forget ", 7) == 0) deadline_clear(line + 7);
  else if (strncmp(line, "witness ", 8) == 0) witness_set(line + 8);
  else if (strncmp(line, "drop ", 5) == 0) drop(line + 5);
  else if (strcmp(line, "version") == 0) answer_version(watch->fd);
  else if (strcmp(line, "daemon") == 0) {
    daemon_watch = watch;
    on_daemon(true);
  } else if (strcmp(line, "end") == 0) end();
  else if (strncmp(line, "local ", 6) == 0) run_names_command(SCOPE_LOCAL, line + 6);
  else run_names_command(SCOPE_SWARM, line);
}

static void hang_up(struct watch *watch) {
  struct peer *peer = watch->data;
  /* A new daemon may have connected before the old one's exit was noticed. */
  bool was_daemon = watch == daemon_watch;
  free(peer->text);
  free(peer);
  watch_end(watch);
  peers--;
  if (!was_daemon) return;
  daemon_watch = NULL;
  for (enum scope scope = 0; scope < SCOPES; scope++) table_drop_new(scope);
  on_daemon(false);
}

static void read_lines(struct watch *watch, bool is_due) {
  (void)is_due;
  struct peer *peer = watch->data;
  if (peer->size - peer->used < 4096) {
    size_t size = peer->size * 2 + 8192;
    char *text = size > LINE_BYTES_MAX ? NULL : realloc(peer->text, size);
    if (text == NULL) {
      hang_up(watch);
      return;
    }
    peer->text = text;
    peer->size = size;
  }
  ssize_t bytes = recv(watch->fd, peer->text + peer->used, peer->size - peer->used, MSG_DONTWAIT);
  if (bytes < 0 && (errno == EAGAIN || errno == EINTR)) return;
  if (bytes <= 0) {
    hang_up(watch);
    return;
  }
  peer->used += (size_t)bytes;
  char *begin = peer->text, *stop;
  while ((stop = memchr(begin, '\n', (size_t)(peer->text + peer->used - begin))) != NULL) {
    *stop = 0;
    run_command(watch, begin);
    begin = stop + 1;
  }
  peer->used = (size_t)(peer->text + peer->used - begin);
  memmove(peer->text, begin, peer->used);
}

void link_wake(struct watch *listener, bool is_due) {
  (void)is_due;
  int fd = accept4(listener->fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
  if (fd < 0) return;
  struct peer *peer = calloc(1, sizeof *peer);
  struct watch *watch = peer == NULL ? NULL : watch_begin(POOL_DAEMON, fd, read_lines, peer);
  if (watch != NULL) {
    peers++;
    return;
  }
  free(peer);
  close(fd);
}
