/**
 * Implements `attach` under the sh monitor, where the output is only available from the raw log
 * files. The bytes come through unchanged. There is no input, and a slow client does not slow the
 * program down.
 */
import { Readable, Writable } from 'node:stream'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ProcessSession } from './process-session.ts'
import { readExitIfDead } from '../shared/exit-watch.ts'
import type { OpenReaders } from '../output/open-readers.ts'
import { RawLog, RawReader } from '../output/raw-log.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { FOLLOW_POLL_MS } from '../output/task-log.ts'
import { pause } from '../../base/deadline.ts'

interface FollowComponents {
  readonly clock: Clock
  readonly readers: OpenReaders
}

/** Streams new output until the end of the current run, or of the run that is about to start. */
export function followLog(components: FollowComponents, files: TaskFiles): ProcessSession {
  const output = followStream(components, files, 'stdout')
  const errors = followStream(components, files, 'stderr')
  return {
    input: new Writable({
      write: (_chunk, _encoding, done) => {
        const reason = 'install conmon on this node and restart the container'
        done(new SwarmError('UNAVAILABLE', `this container cannot receive input: ${reason}`))
      },
    }),
    output,
    errors,
    hangUp: () => {
      output.destroy()
      errors.destroy()
    },
  }
}

function followStream(
  { clock, readers }: FollowComponents,
  files: TaskFiles,
  name: 'stdout' | 'stderr',
): Readable {
  const scope = new DisposableStack()
  const reader = readers.add(files, new RawReader(new RawLog(files, name), 'end'), scope)
  const follow = async function* (): AsyncGenerator<Uint8Array> {
    let hasGap = false
    for (let isFinished = false; !isFinished && !stream.destroyed;) {
      isFinished = await hasEnded(files, clock)
      for await (const chunk of reader.read().chunks) {
        if (chunk.type === 'gap') hasGap = true
        else yield chunk.bytes
      }
      if (!isFinished) await pause(clock, FOLLOW_POLL_MS)
    }
    if (hasGap) throw incompleteOutputError()
  }
  const stream = Readable.from(follow(), { objectMode: false })
  // The empty error handler loses nothing: a reader that starts later finds the error in
  // `stream.errored`.
  return stream.on('error', () => {}).once('close', () => scope.dispose())
}

async function hasEnded(files: TaskFiles, clock: Clock): Promise<boolean> {
  // The task's directory may be gone by now.
  if (!files.wasStarted() || (await files.readExit()) !== undefined) return true
  const isLaunched = (await files.readProcess()) !== undefined
  return isLaunched && (await readExitIfDead(files, clock)) !== undefined
}

function incompleteOutputError(): SwarmError {
  const reason = 'the log was rotated or truncated before the client had read it'
  const advice = 'install crun and conmon on this node, so that the program waits for the client'
  return new SwarmError('RESOURCE_EXHAUSTED', `some output is missing: ${reason}; ${advice}`)
}
