import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { parseTokenFile, readTokenFile } from './token-file.ts'

const SECRET = 's3cret'.padEnd(25, '0')
const TOKEN = `SWMTKN-1-${'d'.repeat(50)}-${SECRET}`
const PRINTED = `To add a worker to this swarm, run the following command:

    skein swarm join --token ${TOKEN} 192.0.2.1:2377

This token can be used by only one node.
`

test('a token file holds a token with any addresses, or the printed command', (t) => {
  const one = ['192.0.2.1:2377']
  for (const [text, addresses] of [
    [TOKEN, []],
    [PRINTED, one],
    [`# north\r\n\r\n${TOKEN}  # until May\r\n192.0.2.1\r\n`, one],
    [`$ sudo docker swarm join \\\n  --token="${TOKEN}" \\\n  192.0.2.1:2377`, one],
    [`${PRINTED}${PRINTED}`, one],
    [
      `hq.example:99,\u00A0[2001:db8::1]\t2001:db8::2\r“${TOKEN}”`,
      ['hq.example:99', '[2001:db8::1]:2377', '[2001:db8::2]:2377'],
    ],
  ] as const) {
    t.deepEqual(parseTokenFile(Buffer.from(text)), { token: TOKEN, addresses }, text)
  }
})

test('a token file may be UTF-8 or UTF-16, with or without a byte order mark', (t) => {
  for (const text of [`# 上海\n${PRINTED}`, `\uFEFF${PRINTED}`]) {
    const utf16 = (): Buffer => Buffer.from(text, 'utf16le')
    for (const bytes of [Buffer.from(text), utf16(), utf16().swap16()]) {
      t.deepEqual(parseTokenFile(bytes), { token: TOKEN, addresses: ['192.0.2.1:2377'] })
    }
  }
})

test('an error in a token file names the line, and never quotes the secret', (t) => {
  const many = Array.from({ length: 17 }, (_, index) => `192.0.2.${index}`).join(' ')
  for (const [text, message] of [
    ['', /contains no join token/],
    [`# ${TOKEN}\n${SECRET}`, /contains no join token/],
    [`\n${TOKEN.slice(0, -3)}\n000`, /^line 2: .*secret must have 25 characters, not 22/],
    [`SWMTKN-${SECRET}`, /^line 1: a join token starts with SWMTKN-1-/],
    [`TOKEN=${TOKEN}`, /^line 1: a join token starts with SWMTKN-1-/],
    [`${TOKEN}\n${TOKEN.replace('s3', 's4')}`, /several join tokens/],
    [`${TOKEN}\nhttp://${SECRET}/`, /^line 2: expected a join token or HOST/],
    [`skein swarm join --availability drain --token ${TOKEN}`, /only supported option is --token/],
    [`${PRINTED}\n    SWMKEY-1-${SECRET}`, /^line \d+: .*unlock key/],
    [`${TOKEN} ${many}`, /17 addresses; the limit is 16/],
  ] as const) {
    const error = t.throws(() => parseTokenFile(Buffer.from(text)), { message })
    t.notRegex(error.message, /s3cret/)
  }
})

test('a token file must be a small regular file', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-token-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const path = join(directory, 'token')
  await t.throwsAsync(readTokenFile(path), { message: /does not exist/ })
  await t.throwsAsync(readTokenFile(directory), { message: /not a regular file/ })
  await writeFile(path, TOKEN, { mode: 0o600 })
  t.like(await readTokenFile(path), { token: TOKEN, isExposed: false })
  await writeFile(path, TOKEN.padEnd(70_000))
  await t.throwsAsync(readTokenFile(path), { message: /larger than 65536 bytes/ })
})
