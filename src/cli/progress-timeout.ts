/** The `--detach` and `--timeout` flags of the commands that wait for services. */
import type { DeploymentSettings } from '../api/stacks/deployment-json.ts'
import { TIMEOUT_DEFAULT_MS } from '../stack/progress/progress-timeout.ts'
import type { Arguments } from './parser/arguments.ts'
import type { Flag } from './parser/command.ts'

export const DETACH_FLAG: Flag = {
  name: 'detach',
  short: 'd',
  kind: 'boolean',
  help: 'Exit immediately instead of waiting for the service to converge',
}

export const DETACH_SERVICES_FLAG: Flag = {
  ...DETACH_FLAG,
  help: 'Exit immediately instead of waiting for the services to converge',
}

export const DEPLOY_DETACH_FLAG: Flag = {
  ...DETACH_FLAG,
  help: 'Exit without waiting; the swarm still waits for the conditions of depends_on',
}

export const TIMEOUT_FLAG: Flag = {
  name: 'timeout',
  kind: 'duration',
  help: 'Stop waiting if no task starts for this long (0 to wait forever) (default 5m)',
  unusedWith: ['detach', 'cancel'],
}

export const DEPLOY_TIMEOUT_FLAG: Flag = {
  ...TIMEOUT_FLAG,
  help:
    'Fail if no task starts, or a dependency is not ready, for this long ' +
    '(0 to wait forever) (default 5m)',
  // The swarm applies it to a detached deployment too.
  unusedWith: [],
}

/** Returns the value of `--timeout` in milliseconds. */
export function progressTimeoutMs(args: Arguments): number {
  const timeoutNs = args.number('timeout', 'duration')
  return timeoutNs === undefined ? TIMEOUT_DEFAULT_MS : timeoutNs / 1e6
}

/** With `--detach`, only the gates are waited for, and it is the swarm that waits. */
export function deploymentSettings(args: Arguments): DeploymentSettings {
  const Detached = args.flag('detach')
  return { Waits: Detached ? 'gates' : 'all', Detached, TimeoutMs: progressTimeoutMs(args) }
}
