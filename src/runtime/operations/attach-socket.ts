/**
 * Attaches to the streams of a container's init process through conmon's socket
 * (`native/terminal.c`). A slow client slows the container down (`process-output.ts`). Source:
 * conmon `src/conn_sock.c`.
 */
import type { Writable } from 'node:stream'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { ProcessSession } from './process-session.ts'
import { nonBlockingWriter } from './non-blocking-writer.ts'
import { ProcessOutput, type OutputSource } from './process-output.ts'
import { requireAddon } from '../../host/addon.ts'

/** First byte of a stderr packet. Packets from stdout start with 2. */
const STDERR_PACKET = 3
const LENGTH_BYTES = 4
/** conmon reads packets of up to 32 KiB. */
const INPUT_BYTES_MAX = 16 * 1024

const { EAGAIN, ECONNRESET, EPIPE } = process.getBuiltinModule('node:os').constants.errno

interface Socket {
  readonly attachSocket: never
}

interface Sockets {
  openAttach(netns: null, path: string): Promise<Socket>
  receive(socket: Socket, onPackets: (bytes: Buffer, errno: number) => void): void
  setPaused(socket: Socket, isPaused: boolean): void
  /** Returns 0, or the `errno` if sending failed. An empty buffer signals the end of input. */
  send(socket: Socket, bytes: Uint8Array): number
  close(socket: Socket): void
}

interface AttachedProcess extends Pick<OutputSource, 'hasTerminal' | 'hasExited'> {
  /** Whether conmon may finish before the process, because it only runs a relay of its output. */
  readonly isRelayed: boolean
}

/**
 * Attaches to conmon's socket.
 * @throws UNAVAILABLE if the addon is missing or conmon has exited
 */
export async function openAttachSocket(
  clock: Clock,
  path: string,
  attached: AttachedProcess,
): Promise<ProcessSession> {
  try {
    const sockets = requireAddon<Sockets>()
    const socket = await sockets.openAttach(null, path)
    const streams = new ProcessOutput(clock, {
      ...attached,
      setPaused: (isPaused) => sockets.setPaused(socket, isPaused),
      close: () => sockets.close(socket),
    })
    const isComplete = (): boolean => attached.isRelayed || attached.hasExited()
    return { ...createSession(sockets, socket, streams, isComplete), attachedAtMs: clock.wallMs() }
  } catch (cause) {
    const [reason] = errorText(cause).split('\n')
    throw new SwarmError('UNAVAILABLE', `cannot attach to the container: ${reason}`)
  }
}

function createSession(
  sockets: Sockets,
  socket: Socket,
  streams: ProcessOutput,
  isComplete: () => boolean,
): ProcessSession {
  sockets.receive(socket, (bytes, errno) => {
    // Write once per stream, because buffering many tiny packets separately would use far more
    // memory than the data itself.
    const parts = { stdout: new Array<Buffer>(), stderr: new Array<Buffer>() }
    for (const packet of splitPackets(bytes)) {
      parts[packet[0] === STDERR_PACKET ? 'stderr' : 'stdout'].push(packet.subarray(1))
    }
    streams.write('stdout', Buffer.concat(parts.stdout))
    streams.write('stderr', Buffer.concat(parts.stderr))
    if (errno === EPIPE) streams.end(isComplete() ? undefined : droppedError())
    else if (errno !== 0) streams.end(new SwarmError('UNAVAILABLE', `attach: errno ${errno}`))
  })
  const { output, errors } = streams
  return { input: createInput(sockets, socket), output, errors, hangUp: () => streams.end() }
}

function droppedError(): SwarmError {
  const problem = 'conmon closed the connection while the container was still running'
  return new SwarmError('UNAVAILABLE', `attach: ${problem}; the rest may be in its logs`)
}

function* splitPackets(bytes: Buffer): Generator<Buffer> {
  for (let offset = 0; offset < bytes.length;) {
    const begin = offset + LENGTH_BYTES
    offset = begin + bytes.readUInt32BE(offset)
    yield bytes.subarray(begin, offset)
  }
}

function createInput(sockets: Sockets, socket: Socket): Writable {
  const write = (bytes: Uint8Array): number => {
    const packet = bytes.subarray(0, INPUT_BYTES_MAX)
    const errno = sockets.send(socket, packet)
    if (errno === EAGAIN) return 0
    // If the process has exited, discard the input. Its output is about to end as well.
    if (errno === 0 || errno === EPIPE || errno === ECONNRESET) return packet.length
    throw new Error(`attach: errno ${errno}`)
  }
  return nonBlockingWriter({ write, end: () => void sockets.send(socket, new Uint8Array()) })
}
