/**
 * Lets tests that run as root open sockets in other network namespaces. A socket stays in the
 * namespace that it was created in, so this thread enters the namespace just for the `socket(2)`
 * call and then hands the descriptor to Node.
 */
import { execFileSync } from 'node:child_process'
import type { Socket as DatagramSocket } from 'node:dgram'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { Socket, createServer, type Server } from 'node:net'
import { promisify } from 'node:util'
import koffi from 'koffi'
import type { TestHost } from './conformance-peers.ts'
import { AF_INET6, addressBytes, addressText, familyOf } from '../netlink/rtnetlink/address.ts'

const CLONE_NEWNET = 0x4000_0000
const SOCK_STREAM = 1
const SOCK_DGRAM = 2
const SOCK_RAW = 3
const SOCK_CLOEXEC = 0o2000000
const SOL_SOCKET = 1
const SO_RCVTIMEO = 20
const SO_SNDTIMEO = 21
const IPPROTO_TCP = 6
const TCP_INFO = 11
/** The state in the first byte of `struct tcp_info` while the SYN is unanswered. */
const TCP_SYN_SENT = 2
const CONNECT_TIMEOUT_S = 5
/** Size of `sockaddr_in6`. The kernel reads only as much as the address family needs. */
const SOCKADDR_BYTES = 28
const PACKET_BYTES = 2_048
/** Receive timeout of a raw socket. */
const RECEIVE_TIMEOUT_US = 20_000
const ADDRESS_OFFSET = { 4: 4, 16: 8 } as const

type Call = (...values: readonly (number | Uint8Array)[]) => number

const library = koffi.load(null)
const setns = library.func('int setns(int fd, int type)') as Call
const makeSocket = library.func('int socket(int family, int type, int protocol)') as Call
const bind = library.func('int bind(int fd, const uint8_t *address, uint32_t bytes)') as Call
const setOption = library.func(
  'int setsockopt(int fd, int level, int name, const uint8_t *value, uint32_t bytes)',
) as Call
const getOption = library.func(
  'int getsockopt(int fd, int level, int name, _Out_ uint8_t *value, _Inout_ uint8_t *bytes)',
) as Call
const sendTo = library.func(
  'intptr_t sendto(int fd, const uint8_t *bytes, size_t count, int flags, ' +
    'const uint8_t *address, uint32_t size)',
) as Call
const receiveFunction = library.func(
  'intptr_t recvfrom(int fd, _Out_ uint8_t *bytes, size_t count, int flags, ' +
    '_Out_ uint8_t *address, _Inout_ uint8_t *size)',
)
const receiveFrom = promisify(receiveFunction.async.bind(receiveFunction)) as (
  ...values: readonly (number | Uint8Array)[]
) => Promise<number>
const connectFunction = library.func('int connect(int fd, const uint8_t *address, uint32_t bytes)')
const connect = promisify(connectFunction.async.bind(connectFunction)) as (
  ...values: readonly (number | Uint8Array)[]
) => Promise<number>

/** Returns a test host with the given address in the namespace at `netns`. */
export function netnsHost(netns: string, address: string): TestHost {
  return {
    address,
    async listen(server) {
      server.listen({ fd: boundSocket(netns, SOCK_STREAM, address) })
      await once(server, 'listening')
    },
    async bind(socket) {
      // When binding to a descriptor, the event fires synchronously.
      const listening = once(socket, 'listening')
      socket.bind({ fd: boundSocket(netns, SOCK_DGRAM, address) })
      await listening
    },
    async connect(port, host) {
      const fd = openSocket(netns, SOCK_STREAM, host)
      checkResult('bind', bind(fd, socketAddress(address, 0), SOCKADDR_BYTES))
      const timeout = new Uint8Array(16)
      new DataView(timeout.buffer).setBigInt64(0, BigInt(CONNECT_TIMEOUT_S), true)
      checkResult('setsockopt', setOption(fd, SOL_SOCKET, SO_SNDTIMEO, timeout, timeout.length))
      // The call blocks on a worker thread, so its errno is not available here.
      if ((await connect(fd, socketAddress(host, port), SOCKADDR_BYTES)) !== 0) {
        const state = new Uint8Array(1)
        getOption(fd, IPPROTO_TCP, TCP_INFO, state, new Uint8Array([state.length, 0, 0, 0]))
        closeSync(fd)
        const outcome = state[0] === TCP_SYN_SENT ? 'no answer' : 'refused'
        throw new Error(`connect to ${host}:${port}: ${outcome}`)
      }
      return new Socket({ fd, allowHalfOpen: true, readable: true, writable: true })
    },
  }
}

/** Starts a server in the namespace at `netns`, by default on all IPv4 addresses. */
export async function listenInNetns(
  server: Server,
  netns: string,
  port: number,
  address = '0.0.0.0',
): Promise<void> {
  server.listen({ fd: boundSocket(netns, SOCK_STREAM, address, port) })
  await once(server, 'listening')
}

/** Binds a UDP socket in the namespace at `netns`, by default on all IPv4 addresses. */
export function bindInNetns(
  socket: DatagramSocket,
  netns: string,
  port: number,
  address = '0.0.0.0',
): void {
  socket.bind({ fd: boundSocket(netns, SOCK_DGRAM, address, port) })
}

/** A raw socket for one IP protocol, bound to one address. */
export interface RawSocket {
  send(bytes: Uint8Array, host: string): void
  /** Returns the payload of the next packet, or undefined on timeout. */
  receive(): Promise<{ readonly bytes: Uint8Array; readonly from: string } | 'closed' | undefined>
  close(): void
}

/** Opens a raw socket in the namespace at `netns`. */
export function rawSocket(netns: string, address: string, protocol: number): RawSocket {
  const isIpv6 = familyOf(address) === AF_INET6
  const fd = openSocket(netns, SOCK_RAW, address, protocol)
  checkResult('bind', bind(fd, socketAddress(address, 0), SOCKADDR_BYTES))
  const timeout = new Uint8Array(16)
  new DataView(timeout.buffer).setBigInt64(8, BigInt(RECEIVE_TIMEOUT_US), true)
  checkResult('setsockopt', setOption(fd, SOL_SOCKET, SO_RCVTIMEO, timeout, timeout.length))
  let isOpen = true
  let reading = Promise.resolve<unknown>(undefined)
  const read = async (): ReturnType<RawSocket['receive']> => {
    if (!isOpen) return 'closed'
    const buffer = new Uint8Array(PACKET_BYTES)
    const sender = new Uint8Array(SOCKADDR_BYTES)
    const length = new Uint8Array([SOCKADDR_BYTES, 0, 0, 0])
    const count = await receiveFrom(fd, buffer, buffer.length, 0, sender, length)
    if (count <= 0) return undefined
    const start = isIpv6 ? 0 : ((buffer[0] ?? 0) & 0xf) * 4
    const offset = isIpv6 ? ADDRESS_OFFSET[16] : ADDRESS_OFFSET[4]
    const from = addressText(familyOf(address), sender.subarray(offset, offset + (isIpv6 ? 16 : 4)))
    return { bytes: buffer.slice(start, count), from }
  }
  return {
    send(bytes, host) {
      // The port of a raw IPv6 socket must be 0 or the protocol number.
      checkResult(
        'sendto',
        sendTo(fd, bytes, bytes.length, 0, socketAddress(host, 0), SOCKADDR_BYTES),
      )
    },
    receive() {
      const next = reading.then(read)
      reading = next
      return next
    },
    close() {
      isOpen = false
      void reading.then(() => closeSync(fd))
    },
  }
}

/** Opens a socket of the address's family in the namespace at `netns`. */
function openSocket(netns: string, type: number, address: string, protocol = 0): number {
  const originalNetns = openSync('/proc/thread-self/ns/net', 'r')
  const targetNetns = openSync(netns, 'r')
  try {
    checkResult('setns', setns(targetNetns, CLONE_NEWNET))
    try {
      return checkResult('socket', makeSocket(familyOf(address), type | SOCK_CLOEXEC, protocol))
    } finally {
      checkResult('setns', setns(originalNetns, CLONE_NEWNET))
    }
  } finally {
    closeSync(originalNetns)
    closeSync(targetNetns)
  }
}

function boundSocket(netns: string, type: number, address: string, port = 0): number {
  const fd = openSocket(netns, type, address)
  checkResult('bind', bind(fd, socketAddress(address, port), SOCKADDR_BYTES))
  return fd
}

function socketAddress(host: string, port: number): Uint8Array {
  const bytes = new Uint8Array(SOCKADDR_BYTES)
  const view = new DataView(bytes.buffer)
  const address = addressBytes(host)
  view.setUint16(0, familyOf(host), true)
  view.setUint16(2, port)
  bytes.set(address, address.length === 4 ? ADDRESS_OFFSET[4] : ADDRESS_OFFSET[16])
  return bytes
}

function checkResult(call: string, result: number): number {
  if (result < 0) throw new Error(`${call}: errno ${koffi.errno()}`)
  return result
}

/** Connects two namespaces, and returns the largest TCP segment that the server would send. */
export async function serverSegmentSize(
  from: string,
  to: string,
  address: string,
): Promise<number> {
  await using server = createServer()
  await listenInNetns(server, to, 9100)
  const [socket] = await Promise.all([
    netnsHost(from, '0.0.0.0').connect(9100, address),
    once(server, 'connection').then(([accepted]) => (accepted as Socket).resume()),
  ])
  const report = execFileSync('nsenter', [`--net=${to}`, 'ss', '-Hti', 'sport = 9100'])
  socket.destroy()
  return Number(/\bmss:(\d+)/.exec(String(report))?.[1])
}
