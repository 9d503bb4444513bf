/*
 * Has the kernel load a module, without holding any of its locks. When a process with
 * CAP_SYS_MODULE looks up a network device that does not exist, the kernel runs the host's modprobe
 * with that name. Unlike running modprobe directly, this also works from inside a container.
 */
#include "native.h"
#include <errno.h>
#include <net/if.h>
#include <stdlib.h>

struct module_job {
  struct job base;
  char *name;
};

static int module_run(struct job *base) {
  return if_nametoindex(((struct module_job *)base)->name) != 0 || errno == ENODEV ? 0 : -errno;
}

static void module_release(napi_env env, struct job *base) {
  (void)env;
  free(((struct module_job *)base)->name);
  free(base);
}

/* requestModule(name): Promise<void> */
napi_value js_request_module(napi_env env, napi_callback_info info) {
  napi_value argument;
  int error;
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  char *name = read_text(env, argument, &error);
  if (name == NULL) return throw_errno(env, error == 0 ? EINVAL : error, "requestModule");
  struct module_job *job = malloc(sizeof *job);
  if (job == NULL) {
    free(name);
    return throw_errno(env, ENOMEM, "requestModule");
  }
  job->base = (struct job){.name = "requestModule", .run = module_run, .value = undefined_value,
                           .release = module_release};
  job->name = name;
  return job_start(env, &job->base);
}
