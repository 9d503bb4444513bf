import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { EventLog, type NodeEvent } from '../../base/event-log.ts'
import type { Caller } from '../../http/callers.ts'
import { send } from '../testing/client.ts'
import { startFixture } from '../testing/fixture.ts'
import type { DockerEvent } from './event-json.ts'
import { BACKLOG_CHARACTERS_MAX, streamEvents } from './event-stream.ts'

function exec(action: string): NodeEvent {
  return { type: 'container', action, id: 'c1', attributes: { image: 'web:1@sha256:ab' } }
}

/** Emits `emitted` within one millisecond, and returns the response text for each query. */
async function replay(
  emitted: readonly NodeEvent[],
  queries: readonly string[],
  access: Caller['access'] = 'change',
  headers: Record<string, string> = {},
): Promise<readonly string[]> {
  const events = new EventLog({ wallMs: () => 1_700_000_000_149 })
  for (const event of emitted) events.emit(event)
  const callers = { identify: () => ({ user: 'ann', access }) }
  const fixture = await startFixture({ events, callers })
  await using cleanup = new AsyncDisposableStack()
  cleanup.defer(() => fixture.close())
  const read = async (query: string): Promise<string> =>
    (await send(fixture.socketPath, { path: `/events?until=1700000000.15&${query}`, headers })).text
  return await Promise.all(queries.map(read))
}

function actions(text = ''): readonly string[] {
  const lines = text.split('\n').filter(Boolean)
  return lines.map((line) => (JSON.parse(line) as DockerEvent).Action)
}

function filter(filters: object): string {
  return `filters=${encodeURIComponent(JSON.stringify(filters))}`
}

test('a client can resume one nanosecond after the last event that it saw', async (t) => {
  const queries = ['', 'since=1700000000.149001000', 'since=1700000000.149001001']
  const [all = '', from, after] = await replay(['a', 'b', 'c'].map(exec), queries)
  t.regex(all, /"Action":"b".*"timeNano":1700000000149001000\}/)
  t.deepEqual([all, from, after].map(actions), [['a', 'b', 'c'], ['b', 'c'], ['c']])
})

test('Traefik gets the last start again, because it lists before it subscribes', async (t) => {
  const emitted = ['start', 'die', 'start', 'exec_die'].map(exec)
  const [text] = await replay(emitted, [''], 'change', { 'user-agent': 'Traefik 3.7.1' })
  t.deepEqual(actions(text), ['start', 'exec_die'])
})

test('the image filter ignores the tag and digest of a service’s image', async (t) => {
  const queries = ['web', 'we', 'web:2'].map((image) => filter({ image: [image] }))
  t.deepEqual((await replay([exec('start')], queries)).map(actions), [['start'], [], []])
})

test('read-only users can neither see nor filter by the arguments of an exec', async (t) => {
  const emitted = ['exec_start: mysql -phunter2\nmore', 'exec_create: true ', 'exec_die'].map(exec)
  const queries = ['', filter({ event: [emitted[0]?.action] })]
  const [all = '', guessed] = await replay(emitted, queries, 'read')
  t.deepEqual(actions(all), ['exec_start: mysql ******', 'exec_create: true ', 'exec_die'])
  t.false(all.includes('hunter2'))
  t.is(guessed, '')
  t.is(actions((await replay(emitted, queries))[1]).length, 1)
})

test('events are not queued without limit for a client that stops reading', async (t) => {
  const events = new EventLog(systemClock)
  const line = 'x'.repeat(BACKLOG_CHARACTERS_MAX / 4)
  let formattedCount = 0
  const stream = streamEvents(
    { events, clock: systemClock },
    {
      sinceUs: undefined,
      untilUs: undefined,
      signal: new AbortController().signal,
      format: () => {
        formattedCount += 1
        return line
      },
    },
  )
  const first = stream.next()
  events.emit(exec('start'))
  t.false((await first).done)
  for (let count = 0; count < 100; count += 1) events.emit(exec('top'))
  t.is(formattedCount, 6)
  await t.throwsAsync(stream.next(), { code: 'RESOURCE_EXHAUSTED' })
})
