/**
 * Checks that text from users, images and other nodes cannot control the terminal or be mistaken
 * for the CLI's own output.
 */
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { dirname, join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { parse as parseYaml } from 'yaml'
import { send } from '../../api/testing/client.ts'
import { Screen } from '../progress-screen.ts'
import { run } from '../run.ts'
import { manager } from '../testing/skein.ts'

const HOSTILE = 'x\u001B]0;title\u0007\u009B2J\u202E\r\tz\nFORGED'
/** Matches any part of the hostile text that was not escaped. */
const UNESCAPED = /(?![\n\t])\p{Cc}|\u202E|^FORGED/mu
const ESCAPED = String.raw`x\u001b]0;title\u0007\u009b2J\u202e\r`

/** Fields that a user, an image or another node can fill with arbitrary text. */
const FREE_TEXT_FIELDS = new Set([
  'Name',
  'Hostname',
  'Leader',
  'Image',
  'Command',
  'Error',
  'message',
  'note',
])

function taint(name: string, value: unknown): unknown {
  const isResponseObject = name === '' && !Array.isArray(value)
  if (isResponseObject) return { ...(value as object), Warnings: [HOSTILE] }
  return typeof value === 'string' && FREE_TEXT_FIELDS.has(name) ? value + HOSTILE : value
}

/**
 * Starts a real API server behind a proxy that appends hostile text to the free-text fields of
 * every response.
 */
async function setUp(t: ExecutionContext) {
  const fixture = await manager()
  const directory = dirname(fixture.socketPath)
  const proxy = createServer((request, response) => {
    const forward = async (): Promise<void> => {
      const { method = 'GET', url: path = '' } = request
      const requestBody = await readText(request)
      const body = requestBody === '' ? {} : { body: JSON.parse(requestBody) as unknown }
      const { status, text } = await send(fixture.socketPath, { method, path, ...body })
      response.writeHead(status).end(text && JSON.stringify(JSON.parse(text, taint)))
    }
    forward().catch((error: Error) => response.destroy(error))
  })
  await once(proxy.listen(join(directory, 'proxy.sock')), 'listening')
  t.teardown(async () => {
    proxy.close().closeAllConnections()
    await fixture.close()
  })
  const cli = async (line: string | readonly string[], isTerminal = false): Promise<string> => {
    let printed = ''
    const write = (text: string): void => void (printed += text)
    await run(typeof line === 'string' ? line.split(' ') : line, {
      console: { isTerminal, columns: 80, write, writeError: write },
      environment: { HOME: directory, SKEIN_HOST: `unix://${directory}/proxy.sock` },
      now: () => Date.now(),
      interruption: () => new AbortController().signal,
    })
    return printed
  }
  return { type: cli, directory }
}

test('tables, reports, warnings and errors show control characters as escapes', async (t) => {
  const { type: cli, directory } = await setUp(t)
  await writeFile(join(directory, 'config'), 'one\ntwo\u001B[2J\n')
  await cli(['config', 'create', '--label', `${HOSTILE}=1`, 'site', join(directory, 'config')])
  for (const line of [
    'service create --detach --name web web:1',
    'service update --detach --env-add A=1 web',
    'service ls',
    'service rm none',
    'config ls',
    'config inspect --pretty site',
    'node ls',
    'node inspect --pretty self',
    'info',
    'status',
    'version',
    String.raw`node ls --format=table\t{{.Hostname}}\t{{.ID}}`,
  ]) {
    const printed = await cli(line)
    t.notRegex(printed, UNESCAPED, line)
    t.true(printed.includes(ESCAPED), `${line}\n${printed}`)
  }
  t.notRegex(await cli(['\u001B[2J']), UNESCAPED)
  t.regex(await cli('config inspect --pretty site'), /^Data:\none\ntwo\\u001b\[2J\n/m)
  const [header = '', row = ''] = (await cli('node ls')).split('\n')
  t.is(row.indexOf('Ready'), header.indexOf('STATUS'), 'columns should stay aligned')
})

test('colours are the only escape sequences on a terminal', async (t) => {
  const { type: cli } = await setUp(t)
  for (const line of ['node ls', 'status']) {
    const printed = await cli(line, true)
    t.true(printed.includes('\u001B[32m'), line)
    const plain = printed.replaceAll(/\p{Cc}\[(?:0|3[1-3])m/gu, '')
    t.notRegex(plain, UNESCAPED, line)
  }
  t.true((await cli('node ls --format {{.Hostname}}', true)).includes(ESCAPED))
  t.is(await cli(['info', '--format', '{{printf "\\033[1m"}}'], true), '\u001B[1m\n')
})

test('scripts get the exact values from JSON, templates and stack config', async (t) => {
  const { type: cli, directory } = await setUp(t)
  const exact = await cli('info --format {{.Name}}')
  t.true(exact.endsWith(`${HOSTILE}\n`))
  t.is(
    await cli('node inspect self --format {{.Description.Hostname}}'),
    await cli('node ls --format {{.Hostname}}'),
  )
  for (const format of ['json', '{{json .}}']) {
    const printed = await cli(['info', '--format', format], true)
    t.notRegex(printed, UNESCAPED, format)
    t.like(JSON.parse(printed), { Name: exact.slice(0, -1) }, format)
  }
  const web = { image: 'web:1', environment: { A: HOSTILE, B: 'a\u202Eb', C: 'a\u2028b' } }
  await writeFile(join(directory, 'stack.yml'), JSON.stringify({ services: { web } }))
  const printed = await cli(['stack', 'config', '-c', join(directory, 'stack.yml')])
  t.notRegex(printed, UNESCAPED)
  t.like(parseYaml(printed), { services: { web } })
})

test('a task error occupies a single line of the progress display', (t) => {
  for (const isTerminal of [false, true]) {
    let printed = ''
    const write = (text: string): void => void (printed += text)
    new Screen({ isTerminal, columns: 80, write, writeError: write }, false).show([HOSTILE])
    t.true(printed.includes(String.raw`${ESCAPED}\tz\nFORGED`), printed)
  }
})
