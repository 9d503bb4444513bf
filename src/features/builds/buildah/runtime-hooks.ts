/**
 * Lets the daemon act before and after each RUN step. Buildah starts the OCI runtime through a
 * script, which reports on an inherited socket and waits for the answer. The runtime, and therefore
 * the step, does not inherit that socket.
 */
import { createInterface } from 'node:readline'
import type { Duplex } from 'node:stream'

/** The highest that every shell can redirect. Buildah uses the lowest ones for its own children. */
export const HOOK_DESCRIPTOR = 9

export interface RuntimeCall {
  /** The directory with the step's `config.json`. */
  readonly bundle: string
  /** A prefix for paths that leads into the runtime's mount namespace. */
  readonly root: string
}

export interface RuntimeHooks {
  beforeCreate(call: RuntimeCall): Promise<void>
  afterDelete(call: RuntimeCall): Promise<void>
}

/** Buildah runs the script in the bundle. */
export function runtimeScript(runtime: string): string {
  return `#!/bin/sh
report() { printf '%s\\n' "$1 $$ $PWD" >&${HOOK_DESCRIPTOR} && read -r _ <&${HOOK_DESCRIPTOR}; }
for word; do
  case $word in
    create) report create || exit;;
    delete) ${runtime} "$@" ${HOOK_DESCRIPTOR}>&-; code=$?; report delete; exit $code;;
  esac
done
exec ${runtime} "$@" ${HOOK_DESCRIPTOR}>&-
`
}

/**
 * Answers the script until the socket closes. `pid` is a process in Buildah's mount namespace,
 * whose /proc has the script under the PID that it reports.
 */
export async function serveHooks(socket: Duplex, pid: number, hooks: RuntimeHooks): Promise<void> {
  for await (const line of createInterface({ input: socket })) {
    const [event, script, ...path] = line.split(' ')
    const call = { bundle: path.join(' '), root: `/proc/${pid}/root/proc/${script}/root` }
    await (event === 'create' ? hooks.beforeCreate(call) : hooks.afterDelete(call))
    socket.write('\n')
  }
}
