/** `skein debug` runs a shell or a command in a container next to a task. */
import { Duplex } from 'node:stream'
import { ignoreErrno } from '../../../base/errors.ts'
import { attachSession } from '../../../cli/client/terminal-session.ts'
import { CommandError, usageError, type Command } from '../../../cli/parser/command.ts'
import { frame } from '../../../http/stream-frames.ts'
import type { DebugBody } from '../api-types.ts'
import { STREAMS, splitFrames } from '../frames.ts'

export const debug: Command = {
  usage: '[OPTIONS] SERVICE|TASK [COMMAND [ARG...]]',
  short:
    "Open a shell that shares a task's network and processes, on any node. " +
    "The task's files are in /proc/1/root.",
  examples: [
    { help: 'Open a shell next to a task of a service', line: 'skein debug web' },
    { help: 'Look up a name as the second replica does', line: 'skein debug web.2 nslookup db' },
    { help: 'Use your own tools', line: 'skein debug --image tools:1 web tcpdump -n port 5432' },
  ],
  minimum: 1,
  flagsFirst: true,
  flags: [
    {
      name: 'image',
      kind: 'string',
      value: 'IMAGE',
      help: "Image with the tools (default: the node's BusyBox)",
    },
  ],
  async run({ client }, args) {
    const [target = '', ...rest] = args.positionals
    const argv = rest[0] === '--' ? rest.slice(1) : rest
    if (target === '') throw usageError('the name of the service cannot be empty')
    if (argv[0]?.startsWith('-'))
      throw usageError(`${argv[0]} is not a command; put options before the name of the service`)
    const { stdin, stdout } = process
    const hasTerminal = stdin.isTTY && stdout.isTTY
    const body: DebugBody = {
      Image: args.text('image'),
      Cmd: argv.length > 0 ? argv : undefined,
      ConsoleSize: hasTerminal ? [stdout.rows, stdout.columns] : undefined,
    }
    const path = `/skein/debug/${encodeURIComponent(target)}`
    const connection = await client.openSession(path, { body, hasOwnConnection: true })
    // A pager at the end of a pipeline needs the keyboard for itself.
    const hasInput = hasTerminal || !stdin.isTTY || argv.length === 0
    return await converse(connection, { hasInput, hasTerminal }).finally(() => connection.destroy())
  },
}

/** Presents the session as one of Docker's to `attachSession`, and returns the exit code. */
async function converse(
  connection: Duplex,
  options: { readonly hasInput: boolean; readonly hasTerminal: boolean },
): Promise<number> {
  // A write that fails also ends the output, which reports the loss.
  const send = (stream: number, payload: Uint8Array, done?: () => void): void =>
    void connection.write(frame(stream, payload), () => done?.())
  let outcome: number | string = 'the connection was lost, which ends the debug session'
  async function* output(): AsyncGenerator<Uint8Array, undefined> {
    for await (const { stream, payload } of splitFrames(connection)) {
      if (stream === STREAMS.exit || stream === STREAMS.error) {
        outcome = stream === STREAMS.exit ? Number(payload.toString()) : payload.toString()
        return
      }
      if (payload.length > 0) yield options.hasTerminal ? payload : frame(stream, payload)
    }
  }
  const chunks = output()
  const session: Duplex = new Duplex({
    write: (chunk: Buffer, _encoding, done) => send(STREAMS.stdin, chunk, done),
    final: (done) => send(STREAMS.stdin, new Uint8Array(), done),
    read: () =>
      void chunks.next().then(
        ({ value }) => session.push(value ?? null),
        (error: Error) => session.destroy(error),
      ),
  })
  await attachSession(session, {
    ...options,
    resize: (...size) => Promise.resolve(send(STREAMS.resize, Buffer.from(JSON.stringify(size)))),
  }).catch(ignoreErrno('EPIPE', 'ECONNRESET'))
  if (typeof outcome === 'string') throw new CommandError(outcome)
  return outcome
}
