/**
 * Finds the default DNS servers for containers. As in Docker, these are the host's servers, except
 * those on loopback, which answer only in the host's network namespace.
 */
import { readTextFile } from '../base/json-file.ts'
import type { Task } from '../store/tables/tasks.ts'
import { isLoopbackAddress } from '../store/port-addresses.ts'

/** Maximum number of name servers that a resolver uses (`MAXNS` in resolv.conf(5)). */
const NAMESERVERS_MAX = 3

/** Reads the host's resolver configuration. */
async function hostNameservers(path = '/etc/resolv.conf'): Promise<readonly string[]> {
  return parseNameservers((await readTextFile(path)) ?? '')
}

/** Extracts the usable servers from the contents of a resolv.conf. */
export function parseNameservers(text: string): readonly string[] {
  const servers = [...text.matchAll(/^\s*nameserver\s+(\S+)/gm)].map((match) => match[1] ?? '')
  return servers.filter((server) => !isLoopbackAddress(server)).slice(0, NAMESERVERS_MAX)
}

/** Returns the node's resolver if it has one, or else the task's own name servers or the host's. */
export async function taskNameservers(
  task: Task,
  resolver: string | undefined,
): Promise<readonly string[]> {
  if (resolver !== undefined) return [resolver]
  const { Nameservers: configured = [] } = task.spec.ContainerSpec.DNSConfig ?? {}
  return configured.length > 0 ? configured : await hostNameservers()
}
