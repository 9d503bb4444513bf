/** The daemon's flags for the runtimes that a node offers. */
import {
  CDI_DIRECTORIES_DEFAULT,
  CONTAINERD_SOCKET_DEFAULT,
  parseRuntimeFlags,
  type RuntimeOptions,
} from '../../runtime/classes/runtime-definition.ts'
import type { Flag } from '../parser/command.ts'

export const RUNTIME_FLAGS: readonly Flag[] = [
  {
    name: 'add-runtime',
    kind: 'list',
    value: 'name=program',
    help:
      'Offer another runtime: an OCI runtime (gvisor=runsc), a containerd shim ' +
      '(kata=io.containerd.kata.v2), or "containerd"',
  },
  {
    name: 'default-runtime',
    kind: 'string',
    value: 'name',
    help: 'Runtime for tasks and containers that name none (default crun or runc)',
  },
  {
    name: 'containerd',
    kind: 'string',
    value: 'path',
    help:
      'Offer the runtime "containerd" through this socket, and use it for all shims ' +
      `(default ${CONTAINERD_SOCKET_DEFAULT}, if a runtime needs one)`,
  },
  {
    name: 'cdi-spec-dir',
    kind: 'list',
    value: 'path',
    help:
      'Directory with the CDI specs of GPUs and other devices ' +
      `(default ${CDI_DIRECTORIES_DEFAULT.join(' and ')})`,
  },
  {
    name: 'userns-remap',
    kind: 'string',
    value: 'user[:group]',
    help:
      'Run containers in user namespaces, with the IDs that /etc/subuid and /etc/subgid give ' +
      'this user, or "default"',
  },
]

/** `option` and `options` look up a flag's value or values. @throws INVALID_ARGUMENT */
export function runtimeOptions(
  option: (name: string) => string | undefined,
  options: (name: string) => readonly string[],
): RuntimeOptions {
  return parseRuntimeFlags({
    added: options('add-runtime'),
    defaultName: option('default-runtime')?.toLowerCase(),
    address: option('containerd'),
    remap: option('userns-remap'),
    cdiDirectories: options('cdi-spec-dir'),
  })
}
