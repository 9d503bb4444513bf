/**
 * Shared setup for the resolver tests: a small swarm whose tasks have loopback addresses, a client,
 * and a fake upstream server.
 */
import { createSocket, type Socket as DatagramSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { ExecutionContext } from 'ava'
import { decode, encode } from 'dns-packet'
import type { Answer, DecodedPacket, Packet, RecordType } from 'dns-packet'
import type { Service } from '../../../store/tables/services.ts'
import { Store } from '../../../store/store.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../../store/testing/fixtures.ts'
import type { Action, Draft } from '../../../store/transactions/transaction.ts'
import { encodeFrame, createFrameReader } from '../stream-frames.ts'

export const FRONT = '127.0.0.11'
export const BOTH = '127.0.0.12'
export const BACK = '127.0.0.13'
export const NO_NETWORK = '127.0.0.14'
export const CUSTOM_DNS = '127.0.0.15'

const service = (id: string, networkIds: readonly string[], mode?: 'dnsrr'): Draft<Service> => ({
  ...serviceDraft(id, serviceSpec(id)),
  endpoint: {
    ports: [],
    allocatedFor: 0,
    networks: networkIds.map((networkId) => ({ networkId, aliases: id === 'web' ? ['shop'] : [] })),
    virtualAddresses:
      mode === 'dnsrr'
        ? []
        : networkIds.map((networkId) => ({ networkId, address: `10.96.0.${id.length}` })),
  },
})

const task = (
  id: string,
  serviceId: string,
  address: string,
  networkIds: readonly string[],
): Action => ({
  type: 'create',
  table: 'tasks',
  object: taskDraft(id, {
    serviceId,
    serviceName: serviceId,
    nodeId: 'here',
    address,
    networks: networkIds.map((networkId) => ({ networkId, aliases: [] })),
  }),
})

/** Creates a store with two networks (the first with IPv6) and four services with one task each. */
export function createStore(): Store {
  const store = new Store()
  const networks = ['front', 'back'].map((id) => ({
    id,
    spec: { Name: id, Internal: id === 'back', EnableIPv6: id === 'front' },
    subnet: '10.96.0.0/24',
  }))
  const actions: Action[] = [
    { type: 'create', table: 'nodes', object: nodeDraft('here') },
    ...networks.map((object): Action => ({ type: 'create', table: 'networks', object })),
    { type: 'create', table: 'services', object: service('web', ['front']) },
    { type: 'create', table: 'services', object: service('gate', ['front', 'back'], 'dnsrr') },
    { type: 'create', table: 'services', object: service('store', ['back']) },
    { type: 'create', table: 'services', object: service('alone', []) },
    task('web-task-0001', 'web', FRONT, ['front']),
    task('gate-task-001', 'gate', BOTH, ['front', 'back']),
    task('store-task-01', 'store', BACK, ['back']),
    task('alone-task-01', 'alone', NO_NETWORK, []),
  ]
  writeTo(store, ...actions)
  return store
}

/** Opens a UDP socket on a free port, and closes it when the test ends. */
export async function openSocket(t: ExecutionContext, address: string): Promise<DatagramSocket> {
  const socket = createSocket('udp4')
  socket.bind({ address, port: 0 })
  await once(socket, 'listening')
  t.teardown(() => socket.close())
  return socket
}

/** Sends a UDP query from the given address, or from any address if it is undefined. */
export async function sendQuery(
  { port, host = '127.0.0.1' }: { readonly port: number; readonly host?: string },
  from: string | undefined,
  question: { readonly name: string; readonly type?: RecordType },
  overrides: Partial<Packet> = {},
): Promise<DecodedPacket> {
  const { name, type = 'A' } = question
  const socket = createSocket('udp4')
  socket.bind({ address: from ?? '0.0.0.0' })
  await once(socket, 'listening')
  socket.send(
    encode({ type: 'query', id: 9, flags: 0x100, ...overrides, questions: [{ name, type }] }),
    port,
    host,
  )
  const [bytes] = (await once(socket, 'message')) as [Buffer]
  socket.close()
  return decode(bytes)
}

/** Sends a TCP query from the given address, or from any address if it is undefined. */
export async function sendStreamQuery(
  { port, host = '127.0.0.1' }: { readonly port: number; readonly host?: string },
  from: string | undefined,
  { name, type = 'A' }: { readonly name: string; readonly type?: RecordType },
): Promise<DecodedPacket> {
  const socket = connect({ port, host, localAddress: from })
  const { promise, resolve, reject } = Promise.withResolvers<Buffer>()
  socket.on('data', createFrameReader(resolve)).on('error', reject)
  socket.write(
    encodeFrame(encode({ type: 'query', id: 9, flags: 0x100, questions: [{ name, type }] })),
  )
  return decode(await promise.finally(() => socket.destroy()))
}

/** Returns the data of the answer records. */
export function data(packet: DecodedPacket): unknown[] {
  return (packet.answers ?? []).map((record) => ('data' in record ? record.data : undefined))
}

/** Returns the response code, such as `NOERROR` or `NXDOMAIN`. */
export function rcode(packet: DecodedPacket): string {
  return (packet as { readonly rcode?: string }).rcode ?? ''
}

interface UpstreamServer {
  readonly address: string
  queries: number
  /** The most recent query. */
  last: DecodedPacket | undefined
  close(): void
}

/** Starts a fake upstream server that answers every query with `records` and counts the queries. */
export async function startUpstream(
  t: ExecutionContext,
  records: (name: string) => Answer[],
  {
    rcode: code = 0,
    flags = 0,
    isWithoutEdns = false,
  }: { readonly rcode?: number; readonly flags?: number; readonly isWithoutEdns?: boolean } = {},
): Promise<UpstreamServer> {
  const streams = createServer((socket) => {
    socket.on('error', () => {})
    socket.on(
      'data',
      createFrameReader((bytes) => socket.write(encodeFrame(encode(buildResponse(decode(bytes)))))),
    )
  })
  streams.listen(0, '127.0.0.1')
  await once(streams, 'listening')
  const { port } = streams.address() as { port: number }
  const datagrams = createSocket('udp4')
  datagrams.bind({ address: '127.0.0.1', port })
  await once(datagrams, 'listening')
  const server: UpstreamServer = {
    last: undefined,
    address: `127.0.0.1#${port}`,
    queries: 0,
    close: () => closeBoth(datagrams, streams),
  }
  const buildResponse = (query: DecodedPacket): Packet => {
    const rejectsEdns = isWithoutEdns && (query.additionals?.length ?? 0) > 0
    return {
      type: 'response',
      id: query.id ?? 0,
      flags: 0x8180 | flags | (rejectsEdns ? 1 : code),
      questions: query.questions ?? [],
      answers: rejectsEdns ? [] : records(query.questions?.[0]?.name ?? ''),
    }
  }
  datagrams.on('message', (bytes, from) => {
    server.queries += 1
    server.last = decode(bytes)
    const answer = buildResponse(server.last)
    const message = encode(answer)
    const truncated = encode({ ...answer, flags: 0x8380, answers: [] })
    datagrams.send(message.length > 1_232 ? truncated : message, from.port, from.address)
  })
  t.teardown(() => closeBoth(datagrams, streams))
  return server
}

function closeBoth(datagrams: DatagramSocket, streams: { close(): unknown }): void {
  try {
    datagrams.close()
  } catch {
    // The socket is already closed.
  }
  streams.close()
}
