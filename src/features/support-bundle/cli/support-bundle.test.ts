import { mkdtemp, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { runInProcess, runSkein } from '../../../cli/testing/skein.ts'
import { ApiClient } from '../../../client/connection.ts'
import type { AllowList } from './allow-list.ts'
import { ApiParts } from './api-parts.ts'
import { Bundle } from './bundle.ts'
import { parseLog } from './daemon-log.ts'
import { NODE, TASK } from './object-fields.ts'
import { Redactor } from './redactor.ts'
import { LOG_ENTRY } from './report-fields.ts'

function filtered(list: AllowList, value: unknown, redactor = new Redactor()): unknown {
  return JSON.parse(JSON.stringify(list(value, redactor)))
}

async function temporaryDirectory(t: ExecutionContext): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-support-'))
  t.teardown(() => rm(directory, { recursive: true }))
  return directory
}

test('a field that no list names is dropped, and so is an object in place of a word', (t) => {
  const node = { ID: 'a', NewField: 'secret', Status: { State: { Token: 'secret' }, Addr: '::1' } }
  t.deepEqual(filtered(NODE, node), { ID: 'a', Status: { Addr: '::1' } })
})

test('equal values get the same placeholder, also in a message that came first', (t) => {
  const task = {
    Status: { Err: 'shop wants tier=db and hunter2hunter2, but db is full' },
    Spec: {
      ContainerSpec: {
        Hostname: 'shop',
        Command: ['/bin/app', 'hunter2hunter2'],
        Env: ['EMPTY=', 'c2VjcmV0cw==', 'KEY=******'],
        Labels: { tier: 'db', app: 'shop', 'skein.volumes': 'pin', 'skein.backup': 'mistake' },
      },
      Placement: { Constraints: ['node.labels.tier == db', 'node.role==worker'] },
    },
  }
  t.deepEqual(filtered(TASK, task), {
    Status: { Err: 'shop wants tier=<hidden-3> and <hidden-1>, but db is full' },
    Spec: {
      ContainerSpec: {
        Hostname: 'shop',
        Command: ['/bin/app', '<hidden-1>'],
        Env: [{ EMPTY: '' }, '<hidden-2>', { KEY: '******' }],
        Labels: {
          tier: '<hidden-3>',
          app: '<hidden-4>',
          'skein.volumes': 'pin',
          'skein.backup': '<hidden-5>',
        },
      },
      Placement: { Constraints: ['node.labels.tier == <hidden-3>', 'node.role==worker'] },
    },
  })
})

test('a message loses credentials and hidden values, and keeps its meaning', (t) => {
  const redactor = new Redactor()
  redactor.hide('a-very-long-secret-that-is-cut')
  redactor.hide('say "friend"')
  const messages = {
    'bad option a-very-long-secret-th…': 'bad option <hidden-1>…',
    'bad option "say \\"friend\\""': 'bad option "<hidden-2>"',
    'GET https://ann:pw@hub.example:8443/v2/x?sig=1 failed':
      'GET https://hub.example:8443/****** failed',
    'proxy http://ann:p/w@proxy refused': 'proxy http://****** refused',
    'no daemon at unix:///run/skein.sock': 'no daemon at unix:///run/skein.sock',
    'token SWMTKN-1-abc-def and SWMKEY-1-a+b/c': 'token SWMTKN-****** and SWMKEY-******',
    'exec: "app -p pw": executable file not found in $PATH':
      'exec: "******": executable file not found in $PATH',
    'exec: "/a -p pw": stat /a -p pw: no such file or directory':
      'exec: "******": no such file or directory',
    'exec: "app": executable file not found in $PATH':
      'exec: "app": executable file not found in $PATH',
    'volume "a": nfs nas:/x y: nas:/x y does not exist':
      'volume "a": nfs ******: ****** does not exist',
    'unhealthy container: its output': 'unhealthy container: ******',
  }
  for (const [message, masked] of Object.entries(messages)) t.is(redactor.mask(message), masked)
})

test('the log is read as JSON or text, from the journal or a file', (t) => {
  const time = '2026-01-31T13:05:09+0000'
  const lines = [
    `${time} n1 skein-launcher[7]: {"level":30,"task":"t","output":"secret","msg":"a task is unhealthy"}`,
    '2026-01-31T13:05:09.000Z WARN  exec err="no such user" command=["a task=secret"]\r',
    '-- Boot 1234 --',
    `${time} n1 systemd[1]: skein.service: Failed with result 'oom-kill'.`,
    'TypeError: x is not a function',
    "  actual: 'secret',",
    '{"level":30,"output":"secr',
  ]
  const leftOut = { msg: '(a line of other output is left out)' }
  t.deepEqual(filtered(LOG_ENTRY, parseLog(lines.join('\n'))), [
    { level: 30, task: 't', msg: 'a task is unhealthy' },
    { time: '2026-01-31T13:05:09.000Z', level: 'WARN', msg: 'exec', err: 'no such user' },
    { time, msg: "skein.service: Failed with result 'oom-kill'." },
    { msg: 'TypeError: x is not a function' },
    leftOut,
    leftOut,
  ])
})

test('a socket that accepts connections and never answers is reported', async (t) => {
  const socket = join(await temporaryDirectory(t), 'skein.sock')
  const server = createServer((connection) => connection.on('error', () => {}).resume())
  await new Promise<void>((resolve) => server.listen(socket, resolve))
  t.teardown(() => void server.close())
  const bundle = new Bundle()
  const client = new ApiClient(`unix://${socket}`, 'support-bundle')
  t.is(await new ApiParts(client, bundle, { since: '0', timeoutMs: 20 }).collect(), undefined)
  t.regex(bundle.missingText(), /version\.json\n +no answer within 0\.02 s/)
})

test('the file is private, and is not replaced or written empty by accident', async (t) => {
  const directory = await temporaryDirectory(t)
  const [file, log] = [join(directory, 'out.tgz'), join(directory, 'log')]
  await writeFile(join(directory, 'ssh'), '#!/bin/sh\necho no route >&2; exit 255\n', {
    mode: 0o755,
  })
  const PATH = `${directory}:${process.env['PATH'] ?? ''}`
  const environment = { HOME: directory, PATH, SKEIN_HOST: 'ssh://127.0.0.1' }
  const refusal = async (...args: string[]): Promise<string> =>
    (await runInProcess(['support-bundle', ...args], environment)).err
  const run = (...args: string[]): ReturnType<typeof runSkein> =>
    runSkein({ args: ['support-bundle', ...args], environment })
  await writeFile(log, '{"level":50,"msg":"cannot start"}\n')
  await writeFile(file, 'old')
  await writeFile(`${file}.part`, 'left over', { mode: 0o666 })
  t.regex(await refusal('-o', file), /already exists: .*--force/)
  t.regex(await refusal('-o', directory), /must name a file/)
  t.regex(await refusal('-o', join(directory, 'no/file')), /^cannot write /)
  t.regex(await refusal('--timeout', '0'), /at most 1h/)
  const empty = await run('-f', '-o', file)
  t.regex(empty.err, /nothing could be collected/)
  t.is(empty.exitCode, 1)
  t.is(await readFile(file, 'utf8'), 'old')

  const partial = await run('-f', '-o', file, '--log-file', log)
  t.like(partial, { exitCode: 0, out: `Saved to ${file}\n` })
  t.regex(partial.err, /could not be collected:[^]*doctor\.json\n.*no route/)
  t.regex(gunzipSync(await readFile(file)).toString(), /Could not be collected[^]*"cannot start"/)
  t.is((await stat(file)).mode & 0o777, 0o600)
  t.false((await readdir(directory)).includes('out.tgz.part'))
})

test('a message that quotes only the value of an argument is masked', (t) => {
  const redactor = new Redactor()
  redactor.hide('--password=hunter2hunter2')
  t.is(redactor.mask('bad value hunter2hunter2'), 'bad value <hidden-1>')
})

test('a reason with several lines is printed as indented lines', (t) => {
  const bundle = new Bundle()
  bundle.addMissing('info.json', 'no manager:\n  a: down\u001b')
  t.is(bundle.missingText(), '  info.json\n    no manager:\n      a: down\\u001b\n')
})
