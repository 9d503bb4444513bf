/**
 * Two nodes that use every kind of kernel state: a published port, a virtual address, an encrypted
 * network, network rules and a container on a node-local network. The third host is a client.
 */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { TestHosts, type HostSwarm } from './hosts.ts'
import { DOCUMENTED_POLICY, connect, type Connection } from './policy-swarm.ts'
import { runningTasks } from './running-tasks.ts'
import { IMAGE } from './swarm.ts'
import { namespaceOf, resolve } from './task-dns.ts'

export const [SERVICE_PORT, CONTAINER_PORT] = [8080, 8081]
const CLIENT = 2
const ECHO = `--no-healthcheck --stop-signal KILL --entrypoint nc ${IMAGE} -ll -p 80 -e cat`
const ECHO_TIMEOUT_MS = 5_000

export function echoHosts(prefix: string): TestHosts {
  return new TestHosts(prefix, '172.31.157', CLIENT + 1)
}

/** Forms the swarm, starts the echo servers, and returns the ways to reach them. */
export async function startEchoServers(
  hosts: TestHosts,
  swarm: HostSwarm,
): Promise<Readonly<Record<'port' | 'virtual' | 'container', Connection>>> {
  const node = swarm.node(0)
  const command = (line: string): Promise<string> => skeinOk(node, ...line.split(' '))
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  await api(node.socket, 'POST', '/skein/policy', DOCUMENTED_POLICY)
  await command('network create --opt encrypted vault')
  const create = 'service create -d --network vault --constraint node.hostname=='
  await command(`${create}n1 --name near ${ECHO}`)
  await command(`${create}n2 --name far -p ${SERVICE_PORT}:80 ${ECHO}`)
  await command(`run -d -p ${CONTAINER_PORT}:80 ${ECHO}`)
  await swarm.untilRunning(node, 2, 60_000)
  const near = at(await runningTasks(node, 'near'), 0)
  const [client, address] = [at(hosts.names, CLIENT), at(hosts.addresses, 0)]
  const connections = {
    port: [client, address, SERVICE_PORT],
    virtual: [namespaceOf(near), at(resolve(near, 'far'), 0), 80],
    container: [client, address, CONTAINER_PORT],
  } as const
  await untilAllEcho(Object.values(connections))
  return connections
}

/** Sends a line and returns the reply. */
export async function echo(socket: Socket, text: string): Promise<string> {
  socket.write(text)
  const [reply] = await once(socket, 'data', { signal: AbortSignal.timeout(ECHO_TIMEOUT_MS) })
  return String(reply)
}

/** Whether a new connection gets a reply. */
export async function echoes(connection: Connection): Promise<boolean> {
  let socket: Socket | undefined
  try {
    socket = await connect(connection)
    return (await echo(socket, 'hello')) === 'hello'
  } catch {
    return false
  } finally {
    socket?.destroy()
  }
}

export async function untilAllEcho(connections: readonly Connection[]): Promise<void> {
  for (const connection of connections) await until(connection.join(' '), () => echoes(connection))
}
