/**
 * Finds a task's network namespace and queries its DNS resolver. Guests load this module too, so it
 * has few imports.
 */
import { isIPv6 } from 'node:net'
import { runInside } from './hosts.ts'
import type { TaskJson } from './swarm.ts'

/** The network namespace of a task's container. */
export function namespaceOf(task: TaskJson): string {
  return `skein-${task.ID}`
}

/** Resolves a name inside the task. Returns an empty list if the name is unknown. */
export function resolve(task: TaskJson, name: string, type: 'A' | 'AAAA' = 'A'): string[] {
  const namespace = namespaceOf(task)
  const gateway = runInside(namespace, 'ip', 'route').match(/default via (\S+)/)?.[1] ?? ''
  const typeFlags = type === 'A' ? [] : [`-type=${type}`]
  try {
    const output = runInside(namespace, 'busybox', 'nslookup', ...typeFlags, name, gateway)
    const answer = output.split('Name:').slice(1).join('')
    const addresses = [...answer.matchAll(/Address[^:]*: (\S+)/g)].map((match) => match[1] ?? '')
    return addresses.filter((address) => isIPv6(address) === (type === 'AAAA'))
  } catch {
    // nslookup exits with an error if the name does not exist.
    return []
  }
}
