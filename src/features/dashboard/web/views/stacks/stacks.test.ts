/** Tests the logic of the stack views. `cluster-tests/dashboard/stacks.test.ts` tests the pages. */
import test from 'ava'
import type { Tone } from '../../swarm/states.ts'
import { deployCommand, lineRange, locate, readFile, requestOf } from './draft.ts'
import { deployStack } from './stack-requests.ts'
import { stackLabel } from './stacks.ts'

const DRAFT = { name: 'shop', content: 'services:\n', variables: '', prune: false, compose: false }

function fileOf(content: string | Uint8Array, name = 'stack.yml'): File {
  return new File([typeof content === 'string' ? content : new Uint8Array(content)], name)
}

test('files are read in the encodings and line endings that editors use', async (t) => {
  const text = '\uFEFFa: é\r\nb: 1\r\n'
  const utf16 = Buffer.from(text, 'utf16le')
  for (const bytes of [Buffer.from(text), utf16, utf16.subarray(2), Buffer.from(utf16).swap16()]) {
    t.deepEqual(await readFile(fileOf(bytes)), ['content', 'a: é\nb: 1\n'])
  }
})

test('a .env file is recognised by its name, and may be empty', async (t) => {
  for (const name of ['.env', '.env.local', 'prod.env', 'env', 'env.txt', 'prod.env.txt']) {
    t.deepEqual(await readFile(fileOf('', name)), ['variables', ''])
  }
  t.deepEqual(await readFile(fileOf('a:', 'env.yml')), ['content', 'a:'])
})

test('binary, empty, oversized and Latin-1 files are rejected with the reason', async (t) => {
  await t.throwsAsync(readFile(fileOf(Uint8Array.of(0x1f, 0x8b, 8, 0, 0, 0))), {
    message: /not a text file/,
  })
  await t.throwsAsync(readFile(fileOf('')), { message: /is empty/ })
  await t.throwsAsync(readFile(fileOf('#'.repeat(600_000))), { message: /larger than 512 KiB/ })
  await t.throwsAsync(readFile(fileOf(Buffer.from('a:\nb: é\n', 'latin1'))), {
    message: /:2: invalid UTF-8/,
  })
})

test('variables have the syntax of a .env file, and their errors name the line', (t) => {
  const { body, notices } = requestOf({ ...DRAFT, variables: '# note\nexport A="1 2"\nB=pa$word' })
  t.deepEqual(body.Variables, { A: '1 2', B: 'pa' })
  t.deepEqual(locate(notices[0] ?? '').location, { field: 'variables', line: 3 })
  t.throws(() => requestOf({ ...DRAFT, variables: 'A=1\nB="x' }), { message: /^\.env:2: / })
})

test('a message leads to its line', (t) => {
  t.deepEqual(locate('  stack.yml:2: a: b'), {
    location: { field: 'content', line: 2 },
    text: 'a: b',
  })
  t.deepEqual(locate('web:1: not found'), { text: 'web:1: not found' })
  t.deepEqual(lineRange('ab\ncde\nf', 2), [3, 6])
})

test('the equivalent command has the options and quotes the name', (t) => {
  t.is(
    deployCommand({ ...DRAFT, name: 'a;b', prune: true }, '--dry-run'),
    "skein stack deploy --dry-run --prune -c stack.yml 'a;b'",
  )
  t.is(deployCommand({ ...DRAFT, compose: true }), 'skein deploy -c stack.yml shop')
  t.true(requestOf({ ...DRAFT, compose: true }).body.Compose)
})

test('a deployment succeeds only if its stream ends with a confirmation', async (t) => {
  const deploy = (text: string): Promise<void> =>
    deployStack({ request: () => Promise.resolve(new Response(text)) }, DRAFT, () => undefined)
  const step = '{"status":"Creating"}\n'
  await t.notThrowsAsync(deploy(`${step}{"status":"Deployed","done":true}\n`))
  await t.throwsAsync(deploy(`${step}{"error":"no leader"}\n`), { message: /^no leader\n/ })
  await t.throwsAsync(deploy(step), { message: /connection was lost.*continues on the node/ })
})

test('a stack is down only if none of its active services works', (t) => {
  const textOf = (...tones: Tone[]): string =>
    stackLabel(tones.map((tone) => ({ tone, text: tone }))).text
  t.deepEqual(
    [
      textOf('good', 'idle'),
      textOf('good', 'busy'),
      textOf('good', 'bad'),
      textOf('bad', 'idle'),
      textOf('idle'),
    ],
    ['healthy', 'busy', 'degraded', 'down', 'idle'],
  )
})
