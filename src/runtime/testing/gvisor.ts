/** How tests and benchmarks run gVisor. */

/**
 * Debian's gVisor refuses to use its own network stack on recent kernels, so tests use the host's
 * stack, in the task's namespace. `SKEIN_TEST_RUNSC` selects another program or other options.
 */
export const RUNSC = process.env['SKEIN_TEST_RUNSC'] ?? 'runsc --network=host'

/**
 * Returns a shell command that fetches a page. It avoids `wget`, whose blocking reads fail with
 * Debian's gVisor on the host's network stack.
 */
export function httpGet(host: string): string {
  return `printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc ${host} 80`
}
