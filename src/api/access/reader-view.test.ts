/** What read-only users can see. The ps options are tried against the real ps(1). */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import test from 'ava'
import { toolEnvironment } from '../../host/run-command.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { SYSTEM_PATH } from '../../base/testing/system-path.ts'
import { json } from '../../http/reply.ts'
import { HIDDEN } from '../../http/callers.ts'
import { assertSafePsArguments, redactRelayedReply, redactReply } from './reader-view.ts'

const ALLOWED = ['-e', '-ef', '-eF', '-el', '-elf', '-eLf', '-efww', 'aux', '-aux', 'ax ww']
const WITH_COLUMNS = ['-eo pid,etime,args', '-e -o user,pid,%cpu,cmd', 'axo pid,user,command']
const REVEALS_ENVIRONMENT = ['axeww', 'e -A ww', '-exww', 'axwwo pid,args e']

const check = (args: string): void => assertSafePsArguments(new URLSearchParams({ ps_args: args }))

/** The lines that ps prints about one process. There are none if it rejects the arguments. */
function ps(args: string, pid: number | undefined): string {
  const options = { env: toolEnvironment(), encoding: 'utf8', maxBuffer: Infinity } as const
  const { stdout } = spawnSync('ps', args.split(' ').filter(Boolean), options)
  const isAbout = (line: string): boolean => line.split(/ +/).includes(String(pid))
  return stdout.split('\n').filter(isAbout).join('\n')
}

test('read-only users do not see the variables and arguments of cached build steps', (t) => {
  const usage = (...steps: string[]) =>
    json({ BuildCache: steps.map((Description) => ({ Description })) })
  t.deepEqual(
    redactReply({ user: 'ann', access: 'read' }, usage('ENV KEY=a', '|1 KEY=a /bin/sh -c make')),
    usage(`ENV KEY=${HIDDEN}`, `|1 KEY=${HIDDEN}`),
  )
})

test('read-only users see the results of health checks, but not their output', (t) => {
  const container = (Output: string) =>
    json({ State: { Health: { Log: [{ ExitCode: 1, Output }] } }, Labels: { health: 'on' } })
  t.deepEqual(redactReply({ user: 'ann', access: 'read' }, container('KEY=a')), container(HIDDEN))
})

test('read-only users see the program of an exec, but not its arguments', (t) => {
  const exec = (...args: string[]) =>
    json({ ProcessConfig: { entrypoint: 'mysql', arguments: args } })
  const full = exec('-psecret', 'shop')
  t.deepEqual(redactReply({ user: 'ann', access: 'read' }, full), exec(HIDDEN, HIDDEN))
  t.is(redactReply(undefined, full), full)
})

test('read-only users may pass common ps options, but none that reveal the environment', (t) => {
  for (const args of ['', ...ALLOWED, ...WITH_COLUMNS]) t.notThrows(() => check(args), args)
  for (const args of [
    ...REVEALS_ENVIRONMENT,
    '-ef -o pid,args',
    '-A -o pid,environ',
    '-eo pid --format=environ',
    'aux\te',
  ]) {
    t.throws(() => check(args), { code: 'PERMISSION_DENIED' }, args)
  }
})

testRequiring('ps')('only the rejected options make ps print environment variables', async (t) => {
  const marker = `marker-${process.pid}`
  const child = spawn('sleep', ['600'], { env: { PASSWORD: marker, PATH: SYSTEM_PATH } })
  t.teardown(() => void child.kill())
  await once(child, 'spawn')
  for (const args of [...ALLOWED, ...WITH_COLUMNS, ...REVEALS_ENVIRONMENT]) {
    const table = ps(args, child.pid)
    t.not(table, '', args)
    t.is(table.includes(marker), REVEALS_ENVIRONMENT.includes(args), args)
  }
})

test('an inspection from an older node is masked again by the manager that relays it', async (t) => {
  const inspection = { Env: ['A=******'], Options: { device: '//ann:hunter2@nas/share' } }
  const reply = {
    type: 'bytes',
    status: 200,
    headers: {},
    chunks: [Buffer.from(JSON.stringify(inspection))],
  } as const
  const reader = { user: 'bob', access: 'read' } as const
  t.like(await redactRelayedReply(reader, '/containers/web.1/json', reply), {
    body: { Env: ['A=******'], Options: { device: '//ann:********@nas/share' } },
  })
  t.is(await redactRelayedReply(reader, '/containers/web.1/logs', reply), reply)
  t.is(
    await redactRelayedReply({ user: 'ann', access: 'change' }, '/containers/web.1/json', reply),
    reply,
  )
})
