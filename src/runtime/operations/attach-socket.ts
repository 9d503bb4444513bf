/**
 * The streams of a container's first program, by the socket on which conmon gives them
 * (`native/terminal.c`). A slow client slows the container down (`process-output.ts`).
 * Source: conmon `src/conn_sock.c`.
 */
import type { Writable } from 'node:stream'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import { ADDON_PATH, loadAddon } from '../../host/program-files.ts'
import type { ProgramSession } from './process-session.ts'
import { patientWriter } from './non-blocking-writer.ts'
import { ProgramOutput } from './process-output.ts'
import type { OutputSource } from './process-output.ts'

/** First byte of a packet of standard error; 2 is standard output. */
const ERRORS = 3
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
  /** 0, or the `errno` for which it was not taken. No bytes: no more will come. */
  send(socket: Socket, bytes: Uint8Array): number
  close(socket: Socket): void
}

type AttachedProgram = Pick<OutputSource, 'hasTerminal' | 'hasExited'>

/** By conmon's socket. @throws UNAVAILABLE without the addon, or when conmon has ended */
export async function openAttachSocket(
  clock: Clock,
  path: string,
  program: AttachedProgram,
): Promise<ProgramSession> {
  try {
    const sockets = loadAddon(ADDON_PATH) as Sockets
    const socket = await sockets.openAttach(null, path)
    const streams = new ProgramOutput(clock, {
      ...program,
      setPaused: (isPaused) => sockets.setPaused(socket, isPaused),
      close: () => sockets.close(socket),
    })
    return sessionOf(sockets, socket, streams)
  } catch (cause) {
    const [reason] = errorText(cause).split('\n')
    throw new SwarmError('UNAVAILABLE', `cannot attach to the container: ${reason}`, { cause })
  }
}

function sessionOf(sockets: Sockets, socket: Socket, streams: ProgramOutput): ProgramSession {
  sockets.receive(socket, (bytes, errno) => {
    // One write per stream: a buffer of many tiny packets would cost far more than its bytes.
    const parts = { stdout: new Array<Buffer>(), stderr: new Array<Buffer>() }
    for (const packet of packetsOf(bytes)) {
      parts[packet[0] === ERRORS ? 'stderr' : 'stdout'].push(packet.subarray(1))
    }
    streams.write('stdout', Buffer.concat(parts.stdout))
    streams.write('stderr', Buffer.concat(parts.stderr))
    if (errno === EPIPE) streams.end()
    else if (errno !== 0) streams.end(new SwarmError('UNAVAILABLE', `attach: errno ${errno}`))
  })
  const { output, errors } = streams
  return { input: inputOf(sockets, socket), output, errors, hangUp: () => streams.end() }
}

function* packetsOf(bytes: Buffer): Generator<Buffer> {
  for (let offset = 0; offset < bytes.length;) {
    const begin = offset + LENGTH_BYTES
    offset = begin + bytes.readUInt32BE(offset)
    yield bytes.subarray(begin, offset)
  }
}

function inputOf(sockets: Sockets, socket: Socket): Writable {
  const take = (bytes: Uint8Array): number => {
    const packet = bytes.subarray(0, INPUT_BYTES_MAX)
    const errno = sockets.send(socket, packet)
    if (errno === EAGAIN) return 0
    // Whoever has ended reads no more: its output ends too.
    if (errno === 0 || errno === EPIPE || errno === ECONNRESET) return packet.length
    throw new Error(`attach: errno ${errno}`)
  }
  return patientWriter({ take, end: () => void sockets.send(socket, new Uint8Array()) })
}
