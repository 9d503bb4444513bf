/** The loader's child process. It reads a `LoadRequest` and prints a `LoadReport` on one line. */
import { flushCompileCache } from 'node:module'
import { json } from 'node:stream/consumers'
import { loadPosted } from './load-posted.ts'
import type { LoadRequest } from './protocol.ts'

/** This file is also bundled as CommonJS, which has no top-level `await`. */
async function main(): Promise<void> {
  // The parent is the same program, so its JSON needs no validation.
  const request = (await json(process.stdin)) as LoadRequest
  flushCompileCache()
  // An orderly exit can deadlock on a compiler thread (nodejs/node#54918).
  const report = `${JSON.stringify(loadPosted(request))}\n`
  process.stdout.write(report, () => process.kill(process.pid, 'SIGKILL'))
}

void main()
