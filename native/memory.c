/* Keeps the daemon's resident memory small. See docs/internals/architecture.md. */
#define _GNU_SOURCE
#include "native.h"
#include <errno.h>
#include <link.h>
#include <malloc.h>
#include <sys/mman.h>
#include <unistd.h>

/* Part of Node-API 10. It is weak, so that the addon still loads in a Node that lacks it. */
extern napi_status node_api_create_external_string_latin1(napi_env env, char *text, size_t length,
                                                          napi_finalize finalize, void *hint,
                                                          napi_value *result, bool *copied)
    __attribute__((weak));

/* externalString(asset): a Latin-1 string that shares the bytes of a Buffer that is never freed */
napi_value js_external_string(napi_env env, napi_callback_info info) {
  size_t count = 1, bytes;
  napi_value asset, result;
  void *text;
  bool copied;
  if (node_api_create_external_string_latin1 == NULL) return throw_errno(env, ENOSYS, "externalString");
  if (napi_get_cb_info(env, info, &count, &asset, NULL, NULL) != napi_ok ||
      napi_get_buffer_info(env, asset, &text, &bytes) != napi_ok ||
      node_api_create_external_string_latin1(env, text, bytes, NULL, NULL, &result, &copied) != napi_ok)
    return throw_errno(env, EINVAL, "externalString");
  return result;
}

/* limitArenas(count): limits the number of malloc arenas, unless the C library is not glibc */
napi_value js_limit_arenas(napi_env env, napi_callback_info info) {
  size_t count = 1;
  napi_value argument;
  int32_t arenas;
  if (napi_get_cb_info(env, info, &count, &argument, NULL, NULL) != napi_ok ||
      napi_get_value_int32(env, argument, &arenas) != napi_ok)
    return throw_errno(env, EINVAL, "limitArenas");
#ifdef __GLIBC__
  mallopt(M_ARENA_MAX, arenas);
#endif
  return NULL;
}

/*
 * Unmaps the program's read-only data. Most of the resident part is never read again after start-up:
 * Node's snapshot, code caches and embedded addons have been copied, and symbols have been resolved.
 * The pages stay in the page cache, and the kernel maps one again if it is needed.
 */
static int unmap_read_only_data(struct dl_phdr_info *program, size_t size, void *context) {
  (void)size;
  (void)context;
  uintptr_t mask = (uintptr_t)sysconf(_SC_PAGESIZE) - 1;
  for (int i = 0; i < program->dlpi_phnum; i++) {
    const ElfW(Phdr) *segment = &program->dlpi_phdr[i];
    if (segment->p_type != PT_LOAD || segment->p_flags != PF_R) continue;
    uintptr_t address = program->dlpi_addr + segment->p_vaddr;
    uintptr_t start = (address + mask) & ~mask, end = (address + segment->p_filesz) & ~mask;
    if (start < end) madvise((void *)start, end - start, MADV_DONTNEED);
  }
  return 1; /* The program comes first; skip the libraries. */
}

/* releaseMemory(): returns free malloc memory to the kernel, and unmaps read-only data */
napi_value js_release_memory(napi_env env, napi_callback_info info) {
  (void)env;
  (void)info;
  dl_iterate_phdr(unmap_read_only_data, NULL);
#ifdef __GLIBC__
  malloc_trim(0);
#endif
  return NULL;
}
