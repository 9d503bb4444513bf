/** Lists a service's running tasks and opens sockets in their network namespaces. */
import { netnsHost } from '../../src/network/testing/netns-sockets.ts'
import type { TestHost } from '../../src/network/testing/conformance-peers.ts'
import { api, type Daemon } from '../../scripts/daemon-process.ts'
import { runInside } from './hosts.ts'
import type { TaskJson } from './swarm.ts'
import { namespaceOf } from './task-dns.ts'

/** Returns the service's tasks whose desired and observed states are both running. */
export async function runningTasks(daemon: Daemon, service: string): Promise<TaskJson[]> {
  const filters = encodeURIComponent(JSON.stringify({ service: { [service]: true } }))
  const tasks = (await api(daemon.socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
  return tasks.filter((task) => task.Status.State === 'running' && task.DesiredState === 'running')
}

/** Returns a socket factory for the task's namespace and IPv6 address. */
export function taskHost(task: TaskJson): TestHost {
  const text = runInside(namespaceOf(task), 'ip', '-6', '-o', 'addr', 'show', 'dev', 'eth0')
  return netnsHost(`/run/netns/${namespaceOf(task)}`, /inet6 ([^/]+)\//.exec(text)?.[1] ?? '')
}
