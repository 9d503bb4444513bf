/** Calls the Workload API of a task, through the socket as its container sees it. */
import { join } from 'node:path'
import { skeinOk, type Daemon } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { WorkloadClient } from '../../src/features/spiffe/workload/testing/workload-client.ts'
import type { FetchedSvid } from '../../src/features/spiffe/workload/testing/workload-client.ts'
import type { TaskJson } from './swarm.ts'

export function workloadSocket(pid: number | undefined): string {
  return `/proc/${pid}/root/run/spiffe/workload.sock`
}

/** The task must be running. */
export function workloadClient(task: TaskJson): WorkloadClient {
  return new WorkloadClient(workloadSocket(task.Status.ContainerStatus?.PID))
}

/** Returns a running task's X.509 identity. @throws if the task has no socket */
export async function fetchIdentity(task: TaskJson): Promise<FetchedSvid> {
  using client = workloadClient(task)
  return await client.fetchSvid()
}

/** Loads an image with this machine's Node, under the name that the mutual TLS example uses. */
export async function loadNodeImage(daemon: Daemon, directory: string): Promise<void> {
  const output = join(directory, 'node.tar')
  await makeDemoImage({ output, tag: 'node:26-slim', from: 'node' })
  await skeinOk(daemon, 'image', 'load', '--input', output)
}
