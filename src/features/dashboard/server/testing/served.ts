/** Serves the dashboard on loopback, in front of the API fixture. */
import { gzipSync } from 'node:zlib'
import type { ExecutionContext } from 'ava'
import type { Role } from '../../credentials.ts'
import type { ApiFixture } from '../../../../api/testing/fixture.ts'
import { systemClock, type Clock } from '../../../../base/clock.ts'
import { silentLogger } from '../../../../base/log.ts'
import { systemRandom } from '../../../../base/random.ts'
import { manager, runInProcess } from '../../../../cli/testing/skein.ts'
import { ApiClient, type Endpoint } from '../../../../client/connection.ts'
import { Assets } from '../assets.ts'
import { serveOnLoopback } from '../loopback.ts'
import { Visitor } from './visitor.ts'

export const FILES = { 'index.html': '<title>page</title>', 'main-ABCD1234.js': 'script()' }

interface Options {
  readonly role?: Role
  readonly clock?: Clock
  /** Replaces the fixture's API. */
  readonly endpoint?: Endpoint
}

interface Served {
  readonly fixture: ApiFixture
  /** Has signed in with the first link. */
  readonly visitor: Visitor
  /** Returns a visitor with the newest link. */
  readonly next: () => Visitor
  /** Runs a command against the fixture. */
  readonly skein: (...words: readonly string[]) => ReturnType<typeof runInProcess>
}

export async function serve(t: ExecutionContext, options: Options = {}): Promise<Served> {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { role = 'full', clock = systemClock } = options
  // As in `skein ui --read-only`, the API itself would allow changes whatever the role is.
  const { endpoint = () => fixture.connect({ user: 'ann', access: 'change' }) } = options
  const files = Object.entries(FILES).map(([name, text]) => [
    name,
    gzipSync(text).toString('base64'),
  ])
  const assets = new Assets(Object.fromEntries(files))
  let link = ''
  const server = await serveOnLoopback(
    { clock, random: systemRandom, log: silentLogger, assets },
    {
      port: 0,
      identity: { user: 'ann', role, client: (name) => new ApiClient('test', name, endpoint) },
      onLink: (newest) => (link = newest),
    },
  )
  t.teardown(() => server[Symbol.asyncDispose]())
  return {
    fixture,
    visitor: await Visitor.signedIn(link),
    next: () => new Visitor(link),
    skein: (...words) => runInProcess(words, { SKEIN_HOST: `unix://${fixture.socketPath}` }),
  }
}
