import test from 'ava'
import { frame } from '../../../../http/stream-frames.ts'
import { CHARACTERS_MAX, LINES_MAX, LogBuffer, visibleText } from './log-buffer.ts'
import { LogDecoder, RECORD_BYTES_MAX, type LogRecord } from './log-decoder.ts'
import { LogPositions } from './log-positions.ts'

const TIME = '2026-01-31T12:00:00.5Z'
const DETAILS =
  'com.docker.swarm.node.id=n1,com.docker.swarm.service.id=s1,com.docker.swarm.task.id=t1'

function decode(body: Uint8Array, chunkBytes: number, hasDetails = false): LogRecord[] {
  const decoder = new LogDecoder({ hasDetails })
  const records = []
  for (let start = 0; start < body.length; start += chunkBytes) {
    records.push(...decoder.push(body.subarray(start, start + chunkBytes)))
  }
  return [...records, ...decoder.end()]
}

function record(second: number, text: string, taskId = 't1') {
  const time = `2026-01-31T12:00:0${second}.000000000Z`
  return {
    stream: 'stdout',
    time,
    taskId,
    nodeId: 'n1',
    origin: '',
    text,
    isTruncated: false,
  } as const
}

test('frames are decoded wherever the chunks are split', (t) => {
  const body = Buffer.concat([
    frame(1, Buffer.from(`${TIME} ${DETAILS} grüße 🧶\n`)),
    frame(2, Buffer.from(`${TIME} ${DETAILS} \n`)),
    frame(3, Buffer.from('Error grabbing logs: stopping\n')),
  ])
  for (let chunkBytes = 1; chunkBytes <= body.length; chunkBytes++) {
    t.like(decode(body, chunkBytes, true), [
      {
        stream: 'stdout',
        time: '2026-01-31T12:00:00.500000000Z',
        nodeId: 'n1',
        taskId: 't1',
        text: 'grüße 🧶',
      },
      { stream: 'stderr', text: '' },
      { stream: 'error', text: 'Error grabbing logs: stopping' },
    ])
  }
})

test('the output of a terminal is split into lines', (t) => {
  const body = Buffer.from(`${TIME} grüße\r\n${TIME} \u0001 no line end`)
  for (const chunkBytes of [1, 7, 100]) {
    t.deepEqual(
      decode(body, chunkBytes).map(({ text }) => text),
      ['grüße', '\u0001 no line end'],
    )
  }
})

test('a line cannot claim to come from another task', (t) => {
  const forged = DETAILS.replace('t1', 't2')
  t.like(decode(Buffer.from(`${TIME} ${DETAILS} ${forged} x\n`), 50, true), [
    { taskId: 't1', text: `${forged} x` },
  ])
  t.like(decode(Buffer.from(`${TIME} ${forged} x\n`), 50), [{ taskId: '', text: `${forged} x` }])
})

test('a very long line is truncated between characters, and the next line is intact', (t) => {
  const lines = [`${TIME} ${'€'.repeat(RECORD_BYTES_MAX)}\n`, `${TIME} next\n`].map((line) =>
    Buffer.from(line),
  )
  for (const body of [Buffer.concat(lines), Buffer.concat(lines.map((line) => frame(1, line)))]) {
    const [long, next] = decode(body, 1000)
    t.regex(long?.text ?? '', /^€{2700,2730}$/)
    t.like([long, next], [{ isTruncated: true }, { text: 'next', isTruncated: false }])
  }
})

test('a resumed log continues after the last line, even within one timestamp', (t) => {
  const positions = new LogPositions()
  const advance = (records: readonly LogRecord[]) => records.map((line) => positions.advance(line))
  const received = [record(2, 'a'), record(2, 'b'), record(2, 'a')]
  t.deepEqual(advance(received), ['new', 'new', 'new'])
  for (const next of [record(2, 'a'), record(3, 'c')]) {
    positions.rewind()
    t.deepEqual(new Set(advance([record(1, 'older'), ...received])), new Set(['repeated']))
    t.is(positions.advance(next), 'new')
    received.push(next)
  }
  t.is(positions.advance(record(0, 'from a node whose clock is behind', 't2')), 'new')
})

test('a resumed log that does not reach back to the last line has a gap', (t) => {
  const positions = new LogPositions()
  positions.advance(record(1, 'a'))
  positions.rewind()
  t.deepEqual(
    [positions.advance(record(5, 'x')), positions.advance(record(6, 'y'))],
    ['after-gap', 'new'],
  )
})

test('the buffer keeps the newest lines of a flood', (t) => {
  const buffer = new LogBuffer()
  for (let count = 1; count <= 5 * LINES_MAX; count++) buffer.add(record(1, String(count)))
  t.is(buffer.snapshot().length, LINES_MAX)
  t.is(buffer.snapshot().at(-1)?.text, String(5 * LINES_MAX))
  for (let count = 0; count < LINES_MAX; count++) buffer.add(record(1, 'x'.repeat(5000)))
  t.is(buffer.snapshot().length, CHARACTERS_MAX / 5000)
})

test('a backlog is interleaved by time without moving earlier lines', (t) => {
  const buffer = new LogBuffer()
  for (const line of [record(9, 'shown'), record(1, 'a'), record(3, 'c'), record(2, 'b', 't2')])
    buffer.add(line)
  buffer.sortFrom(1)
  t.deepEqual(
    buffer.snapshot().map(({ text }) => text),
    ['shown', 'a', 'b', 'c'],
  )
})

test('colours are dropped, and other control characters become visible', (t) => {
  t.is(visibleText('\u001B[1;31mred\u001B[0m\t<b>'), 'red\t<b>')
  t.is(visibleText('\u001B]0;title\u0007\r\u202E'), String.raw`\u001b]0;title\u0007\r\u202e`)
})
