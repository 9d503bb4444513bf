/*
 * Kills tasks whose deadline has passed, and resumes those whose pause has expired, whatever state
 * the daemon is in. Deadlines are absolute times on CLOCK_BOOTTIME, so they count suspended time,
 * and a message that arrives late cannot postpone one.
 *
 * The keeper signals a task's main process. In a container that is the init process of a PID
 * namespace, so the kernel kills all the others. Nothing here touches a disk, which could block.
 */
#define _GNU_SOURCE
#include "keeper.h"
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <unistd.h>

/* The kill is repeated at this interval until the process is gone. */
#define KILL_AGAIN_MS 100
/* Fields of /proc/PID/stat, numbered as in proc(5). */
#define THREADS_FIELD 20
#define START_TIME_FIELD 22
#define THAW_WORDS_MAX 64

struct deadline {
  struct deadline *next;
  int pid;
  long long start_time;
  int64_t due_ms;
  char *how_to_thaw; /* NULL if the task must be killed; otherwise it follows the ID */
  char id[];
};

static struct deadline *deadlines;
static int timer = -1;

static long long stat_field(const char *stat, int number) {
  const char *at = strrchr(stat, ')'); /* the end of field 2 */
  for (int field = 2; field < number && at != NULL; field++) at = strchr(at + 1, ' ');
  return at == NULL ? -1 : atoll(at);
}

enum presence process_presence(int pid, long long start_time) {
  char path[32], stat[1024];
  snprintf(path, sizeof path, "/proc/%d/stat", pid);
  errno = 0;
  if (read_text(AT_FDCWD, path, stat, sizeof stat) == 0)
    return errno == ENOENT || errno == ESRCH ? PROCESS_GONE : PROCESS_UNKNOWN;
  if (stat_field(stat, START_TIME_FIELD) != start_time) return PROCESS_GONE;
  /* A process whose first thread has exited looks like a zombie while the others keep running. */
  char state = strrchr(stat, ')')[2];
  bool is_zombie = state == 'Z' || state == 'X';
  return is_zombie && stat_field(stat, THREADS_FIELD) <= 1 ? PROCESS_GONE : PROCESS_RUNNING;
}

static void write_text(const char *path, const char *text) {
  int fd = open(path, O_WRONLY | O_CLOEXEC);
  if (fd < 0) return;
  (void)!write(fd, text, strlen(text));
  close(fd);
}

/* With cgroup v1, a paused process does not die until its group is thawed. */
static void thaw(const struct deadline *task) {
  char path[PATH_MAX], groups[8192];
  snprintf(path, sizeof path, "/proc/%d/cgroup", task->pid);
  read_text(AT_FDCWD, path, groups, sizeof groups);
  char *group = strstr(groups, ":freezer:");
  if (group == NULL) return;
  group += strlen(":freezer:");
  group[strcspn(group, "\n")] = 0;
  const char *id = strstr(group, task->id);
  if (id == NULL) return; /* the group is not the task's own */
  int length = (int)(id - group + strlen(task->id));
  snprintf(path, sizeof path, "/sys/fs/cgroup/freezer%.*s/freezer.state", length, group);
  write_text(path, "THAWED");
}

/* A sandbox is not paused by a freezer, so its runtime has to resume it. */
static void end_pause(char *how) {
  char *words[THAW_WORDS_MAX + 1] = {0};
  int count = 0;
  while (how != NULL && count < THAW_WORDS_MAX) words[count++] = strsep(&how, "\t");
  if (count == 3 && strcmp(words[0], "write") == 0) write_text(words[1], words[2]);
  if (count < 2 || strcmp(words[0], "run") != 0) return;
  signal(SIGCHLD, SIG_IGN); /* the keeper never waits for a child */
  if (fork() != 0) return;
  signal(SIGCHLD, SIG_DFL);
  execv(words[1], words + 1);
  _exit(127);
}

/* Signals through a descriptor of /proc/PID (Linux 5.1), which cannot reach a reused PID. */
static bool kill_by_descriptor(int process) {
#ifdef SYS_pidfd_send_signal
  return syscall(SYS_pidfd_send_signal, process, SIGKILL, NULL, 0) == 0 || errno == ESRCH;
#else
  (void)process;
  return false;
#endif
}

/* Returns false once the process is gone. */
static bool kill_task(const struct deadline *task) {
  char path[32];
  snprintf(path, sizeof path, "/proc/%d", task->pid);
  int process = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  enum presence presence = process_presence(task->pid, task->start_time);
  if (presence == PROCESS_RUNNING) {
    /* A task without a container has only its process group. */
    kill(-task->pid, SIGKILL);
    if (!kill_by_descriptor(process)) kill(task->pid, SIGKILL);
    thaw(task);
  }
  if (process >= 0) close(process);
  return presence != PROCESS_GONE;
}

/* Returns whether it has to be called again. */
static bool expire(const struct deadline *task) {
  if (task->how_to_thaw == NULL) return kill_task(task);
  end_pause(task->how_to_thaw);
  return false;
}

/*
 * Sets the timer for the earliest deadline. While there is one, a request to terminate or suspend
 * the keeper stays pending.
 */
static void schedule(void) {
  int64_t next = 0;
  for (const struct deadline *task = deadlines; task != NULL; task = task->next)
    if (next == 0 || task->due_ms < next) next = task->due_ms;
  struct itimerspec when = {.it_value = {.tv_sec = next / 1000, .tv_nsec = next % 1000 * 1000000}};
  timerfd_settime(timer, TFD_TIMER_ABSTIME, &when, NULL);
  static const int deferred[] = {SIGTERM, SIGINT, SIGQUIT, SIGTSTP, SIGUSR1, SIGUSR2};
  sigset_t signals;
  sigemptyset(&signals);
  for (size_t i = 0; i < sizeof deferred / sizeof *deferred; i++) sigaddset(&signals, deferred[i]);
  sigprocmask(deadlines == NULL ? SIG_UNBLOCK : SIG_BLOCK, &signals, NULL);
}

static void remove_unless(bool (*keep)(struct deadline *, const void *), const void *context) {
  for (struct deadline **link = &deadlines; *link != NULL;) {
    struct deadline *task = *link;
    if (keep(task, context)) link = &task->next;
    else {
      *link = task->next;
      free(task);
    }
  }
}

static bool enforce(struct deadline *task, const void *context) {
  int64_t now = *(const int64_t *)context;
  if (task->due_ms > now) return true;
  task->due_ms = now + KILL_AGAIN_MS;
  return expire(task);
}

static bool is_another(struct deadline *task, const void *id) { return strcmp(task->id, id) != 0; }

static bool may_be_running(struct deadline *task, const void *context) {
  (void)context;
  return task->how_to_thaw != NULL || process_presence(task->pid, task->start_time) != PROCESS_GONE;
}

static void on_timer(struct watch *watch, bool is_due) {
  (void)watch;
  (void)is_due;
  int64_t now = now_ms();
  remove_unless(enforce, &now);
  schedule(); /* which also resets the expired timer */
}

int deadlines_open(void) {
  /* The timeout of poll(2) would not count suspended time. */
  timer = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC | TFD_NONBLOCK);
  if (timer < 0) return -errno;
  return watch_begin(POOL_DAEMON, timer, on_timer, NULL) == NULL ? -EMFILE : 0;
}

/* Replaces the deadline that has this ID. Returns 0 or a negative errno. */
static int add(const char *id, struct deadline fields, const char *how_to_thaw) {
  size_t id_bytes = strlen(id) + 1;
  struct deadline *task = malloc(sizeof *task + id_bytes + (how_to_thaw == NULL ? 0 : strlen(how_to_thaw) + 1));
  if (task == NULL) return -ENOMEM;
  /* Ask the kernel not to choose the keeper when memory runs out. Only root may do so. */
  if (deadlines == NULL) write_text("/proc/self/oom_score_adj", "-1000");
  remove_unless(is_another, id);
  *task = fields;
  task->next = deadlines;
  if (task->due_ms < 1) task->due_ms = 1; /* a time of zero would switch the timer off */
  strcpy(task->id, id);
  if (how_to_thaw != NULL) task->how_to_thaw = strcpy(task->id + id_bytes, how_to_thaw);
  deadlines = task;
  schedule();
  return 0;
}

int deadline_set(const char *arguments) {
  char id[65];
  int pid;
  long long start_time, due_ms;
  if (sscanf(arguments, "%64s %d %lld %lld", id, &pid, &start_time, &due_ms) != 4 || pid <= 1) return -EINVAL;
  if (process_presence(pid, start_time) != PROCESS_RUNNING) return -ESRCH;
  if (kill(pid, 0) < 0) return -errno;
  return add(id, (struct deadline){.pid = pid, .start_time = start_time, .due_ms = due_ms}, NULL);
}

void deadline_set_thaw(const char *arguments) {
  char id[81];
  long long due_ms;
  const char *tab = strchr(arguments, '\t');
  if (tab != NULL && sscanf(arguments, "%80s %lld", id, &due_ms) == 2)
    add(id, (struct deadline){.due_ms = due_ms}, tab + 1);
}

void deadline_clear(const char *id) {
  remove_unless(is_another, id);
  schedule();
}

bool deadlines_pending(void) {
  remove_unless(may_be_running, NULL);
  schedule();
  return deadlines != NULL;
}

void deadlines_expire(void) {
  for (const struct deadline *task = deadlines; task != NULL; task = task->next) expire(task);
}
