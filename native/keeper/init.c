/*
 * The init process of a container with `--init` on a host that has no init program of its own. It
 * shares the keeper's file because that is statically linked, and so runs in any image. It starts
 * one command, forwards signals to it, reaps orphans, and exits with the command's status.
 *
 * In the PID namespace of a task (`skein debug`), it also ends what the command leaves behind. The
 * task's PID 1 would otherwise inherit those processes, and may not expect to reap them.
 */
#define _GNU_SOURCE
#include "keeper.h"
#include <dirent.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

/* The exit codes that shells use. */
#define EXIT_NOT_RUNNABLE 126
#define EXIT_NOT_FOUND 127
#define EXIT_SIGNAL_BASE 128

static void execute(char **command, const sigset_t *mask) {
  /* In a foreground group of its own, the command gets a Ctrl-C once instead of twice. */
  if (setpgid(0, 0) == 0 && isatty(STDIN_FILENO)) (void)tcsetpgrp(STDIN_FILENO, getpid());
  sigprocmask(SIG_SETMASK, mask, NULL);
  execvp(command[0], command);
  int error = errno;
  fprintf(stderr, "init: cannot run %s: %s\n", command[0], strerror(error));
  _exit(error == ENOENT ? EXIT_NOT_FOUND : EXIT_NOT_RUNNABLE);
}

/* Sends SIGKILL to this process's children, and returns whether it could signal any. */
static int kill_children(void) {
  DIR *processes = opendir("/proc");
  if (processes == NULL) return 0;
  int has_killed = 0;
  for (struct dirent *entry; (entry = readdir(processes)) != NULL;) {
    pid_t pid = atoi(entry->d_name);
    /* This call succeeds only for a child, and does not reap it. */
    siginfo_t info;
    if (pid > 0 && waitid(P_PID, pid, &info, WEXITED | WNOHANG | WNOWAIT) == 0)
      has_killed |= kill(pid, SIGKILL) == 0;
  }
  closedir(processes);
  return has_killed;
}

int init_run(char **command) {
  sigset_t all, original;
  sigfillset(&all);
  sigprocmask(SIG_SETMASK, &all, &original);
  int is_subreaper = getpid() != 1 && prctl(PR_SET_CHILD_SUBREAPER, 1) == 0;
  pid_t child = fork();
  if (child == 0) execute(command, &original);
  if (child < 0) {
    perror("init: fork");
    return EXIT_NOT_RUNNABLE;
  }
  for (;;) {
    int status, received = sigwaitinfo(&all, NULL);
    if (received > 0 && received != SIGCHLD) kill(child, received);
    for (pid_t ended; (ended = waitpid(-1, &status, WNOHANG)) > 0;) {
      if (ended != child) continue;
      /* The children of each killed process become ours, so this repeats until none is left. */
      while (is_subreaper && kill_children()) wait(NULL);
      return WIFEXITED(status) ? WEXITSTATUS(status) : EXIT_SIGNAL_BASE + WTERMSIG(status);
    }
  }
}
