/**
 * The speaker is a test server that runs in a container and replies with its host name and the
 * client's address, over TCP and UDP on both IPv4 and IPv6. Its clients are sockets that this
 * process opens in the namespaces of hosts and containers.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { makeDemoImage } from '../../scripts/make-image.ts'
import type { TestHost } from '../../src/network/testing/conformance-peers.ts'
import { skeinOk, type Daemon } from '../../scripts/daemon-process.ts'

/** The image tag. */
const SPEAKER = 'speaker:1'
const SPEAKER_TCP = 80
const SPEAKER_UDP = 53

/** How long a speaker keeps responding after SIGTERM. */
const SHUTDOWN_DELAY_MS = 2_000

/** How long a client waits for a response. */
const RESPONSE_TIMEOUT_MS = 2_000

/** Returns the `service create` arguments for a speaker that listens on `::`, or on IPv4 only. */
export function speakerCommand(family: 'both' | 'ipv4' = 'both'): readonly string[] {
  const [address, type] = family === 'both' ? ['::', 'udp6'] : ['0.0.0.0', 'udp4']
  const code = `
    const name = require('os').hostname()
    const plain = (address) => address.replace('::ffff:', '')
    const server = require('net').createServer((client) => {
      client.on('error', () => {})
      client.end(name + ' ' + plain(client.remoteAddress) + '\\n')
    })
    server.listen(${SPEAKER_TCP}, '${address}')
    const socket = require('dgram').createSocket('${type}')
    socket.on('message', (text, from) => {
      socket.send(name + ' ' + plain(from.address), from.port, from.address)
    })
    socket.bind(${SPEAKER_UDP}, '${address}')
    process.on('SIGTERM', () => setTimeout(() => process.exit(0), ${SHUTDOWN_DELAY_MS}))`
  return ['--entrypoint', '/bin/node', SPEAKER, '-e', code]
}

/** Loads the speaker image into a node. The image contains the Node binary, so it is large. */
export async function loadSpeaker(daemon: Daemon): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'skein-speaker-'))
  try {
    const output = join(directory, 'speaker.tar')
    await makeDemoImage({ output, tag: SPEAKER, from: 'node' })
    await skeinOk(daemon, 'image', 'load', '--input', output)
  } finally {
    rmSync(directory, { recursive: true })
  }
}

/**
 * Connects over TCP and returns the replica's `name address` reply, or undefined if there is none.
 */
export async function querySpeaker(
  from: TestHost,
  to: { readonly host: string; readonly port: number },
): Promise<string | undefined> {
  let socket
  try {
    socket = await from.connect(to.port, to.host)
  } catch {
    return undefined
  }
  let text = ''
  socket.setTimeout(RESPONSE_TIMEOUT_MS, () => socket.destroy())
  socket.on('error', () => {})
  socket.on('data', (chunk) => (text += String(chunk)))
  await new Promise((resolve) => {
    socket.once('end', resolve)
    socket.once('close', resolve)
  })
  socket.destroy()
  return text === '' ? undefined : text.trim()
}

/** A UDP client with its own source port. */
export class UdpClient implements Disposable {
  readonly #socket
  readonly #to: { readonly host: string; readonly port: number }

  private constructor(
    socket: ReturnType<typeof createSocket>,
    to: { readonly host: string; readonly port: number },
  ) {
    this.#socket = socket
    this.#to = to
    socket.on('error', () => {})
  }

  static async open(
    from: TestHost,
    to: { readonly host: string; readonly port: number },
  ): Promise<UdpClient> {
    const socket = createSocket(isIPv6(from.address) ? 'udp6' : 'udp4')
    await from.bind(socket)
    return new UdpClient(socket, to)
  }

  /** Returns the replica's `name address` reply, or undefined if there is none. */
  async query(waitMs = RESPONSE_TIMEOUT_MS): Promise<string | undefined> {
    const { host, port } = this.#to
    this.#socket.send('who', port, host)
    try {
      const [reply] = await once(this.#socket, 'message', { signal: AbortSignal.timeout(waitMs) })
      return String(reply)
    } catch {
      return undefined
    }
  }

  [Symbol.dispose](): void {
    this.#socket.close()
  }
}
