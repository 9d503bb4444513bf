/** Checks that commands stop waiting for services as soon as the result is final, and report it. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { skein, skeinOk, until, type CommandResult } from '../../scripts/daemon-process.ts'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { Shop, stepsOf } from '../harness/shop.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const NEEDS = ['root', 'mounts', 'busybox'] as const
const containerTest = testRequiring(...NEEDS)

const swarm = new TestSwarm(1, 227)
const node = swarm.node(0)
const hasPrerequisites = firstMissing(...NEEDS) === undefined

test.before(async () => {
  if (!hasPrerequisites) return
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
})
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

/** Stays up unless `CRASH` is set. */
const PROGRAM =
  'test -z "$CRASH" || { seq 12 >&2; echo "$CRASH" >&2; exit 3; }; trap exit TERM; sleep 1000 & wait'
const QUICK = '--stop-grace-period 0s --update-monitor 1s --rollback-monitor 1s'

function create(name: string, flags: string, script: string): Promise<CommandResult> {
  const args = ['--name', name, ...flags.split(' '), IMAGE, 'sh', '-c', script]
  return skein(node, 'service', 'create', ...args)
}

function deploy(name: string, services: object): Promise<CommandResult> {
  const file = join(swarm.directory, `${name}.yml`)
  writeFileSync(file, JSON.stringify({ services }))
  return skein(node, 'stack', 'deploy', '-c', file, name)
}

async function problemOf(name: string): Promise<Record<string, string> | undefined> {
  const report = JSON.parse(await skeinOk(node, 'status', '--json')) as {
    readonly Problems: readonly Record<string, string>[]
  }
  return report.Problems.find(({ Subject }) => Subject === name)
}

containerTest(
  'a paused update fails with the reason and logs, and a rollback succeeds',
  async (t) => {
    t.like(await create('api', QUICK, PROGRAM), { code: 0, stderr: '' })
    const crash = ['--update-monitor', '1m', '--env-add', 'CRASH=bad\u001Bconfig']
    const { code, stderr } = await skein(node, 'service', 'update', ...crash, 'api')
    t.is(code, 1)
    t.regex(stderr, /^service update paused: .*\nTask api\.1 on n1: task: non-zero exit \(3\)\n/)
    t.regex(stderr, /\nLast log lines \(see all: skein logs \w+\):\n( {2}.*\n){10}$/)
    t.true(stderr.includes(String.raw`  bad\u001bconfig`))
    t.like(await skein(node, 'service', 'rollback', 'api'), { code: 0, stderr: '' })
  },
)

containerTest('the output of a failed check is shown, but is not replicated', async (t) => {
  const print = 'echo printed-$((6 * 7))'
  const db = {
    image: IMAGE,
    command: ['sh', '-c', `${print} >&2; sleep 1000`.replace('$', '$$$$')],
    healthcheck: { test: `${print}; exit 1`.replace('$', '$$$$'), interval: '100ms', retries: 1 },
    stop_grace_period: '0s',
    deploy: { restart_policy: { condition: 'none' } },
  }
  const { stderr } = await deploy('sick', { db })
  t.regex(stderr, /\nOutput of the last health check:\n {2}printed-42\n/)
  const [, id = ''] = /see the output: skein inspect (\w+)/.exec(stderr) ?? []
  t.regex(await skeinOk(node, 'inspect', id), /"Output": "printed-42/)
  t.deepEqual(findFilesContaining('printed-42', join(node.dataDirectory, 'swarm')), [])
})

containerTest('a rolled-back stack fails, and deploying the old version succeeds', async (t) => {
  const services = (CRASH: string): object => ({
    web: {
      image: IMAGE,
      command: ['sh', '-c', PROGRAM.replaceAll('$', '$$$$')],
      environment: { CRASH },
      // Without a check, each task would first wait for the port that the image exposes.
      healthcheck: { test: 'true', interval: '1s' },
      stop_grace_period: '0s',
      deploy: {
        update_config: { failure_action: 'rollback', monitor: CRASH === '' ? '1s' : '1m' },
        rollback_config: { monitor: '1s' },
      },
    },
  })
  t.is((await deploy('shop', services(''))).code, 0)
  const { code, stdout, stderr } = await deploy('shop', services('no database'))
  t.is(code, 1)
  t.notRegex(stdout, /converged/)
  t.regex(stderr, /^shop_web: service rolled back.*\nTask shop_web\.1 .*\(3\)$/m)
  t.regex(stderr, /^ {2}no database$/m)
  t.like(await deploy('shop', services('')), { code: 0 })
})

containerTest('a job ends the wait whether it completes or fails for good', async (t) => {
  const job = '--mode replicated-job --restart-delay 0s --restart-max-attempts 1'
  t.like(await create('report', `${job} --replicas 2`, 'true'), { code: 0, stderr: '' })
  t.is(await problemOf('report'), undefined)
  const names = await skeinOk(node, 'service', 'ps', '--format', '{{.Name}}', 'report')
  t.is(names, 'report.1\nreport.2')
  await skeinOk(node, 'service', 'update', '--max-concurrent', '1', 'report')
  const format = ['--format', '{{json .Spec.Mode.ReplicatedJob}}']
  const mode: unknown = JSON.parse(await skeinOk(node, 'service', 'inspect', ...format, 'report'))
  t.deepEqual(mode, { MaxConcurrent: 1, TotalCompletions: 2 })
  t.like(await skein(node, 'service', 'rollback', 'report'), { code: 0, stderr: '' })

  const { code, stderr } = await create('import', job, 'echo disk full; exit 2')
  t.is(code, 1)
  t.regex(stderr, /^job import failed, .*\nTask import\.1 .*exit \(2\)\n.*\n {2}disk full\n$/)
  t.like(await problemOf('import'), { Advice: 'skein logs import' })
  t.is((await skein(node, 'status', '--check')).code, 1)
})

containerTest('a one-shot service succeeds, and a failed one stops its dependents', async (t) => {
  const oneShot = (command: string): object => {
    return { image: IMAGE, command, deploy: { restart_policy: { condition: 'none' } } }
  }
  const services = (command: string): object => ({
    migrate: oneShot(command),
    seed: {
      ...oneShot('true'),
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
    },
  })
  const { code, stdout, stderr } = await deploy('bad', services('false'))
  t.is(code, 1)
  t.notRegex(stdout, /Creating service bad_seed/)
  t.regex(stderr, /exit \(1\)\nThe task logged nothing\.\nThe deployment stopped before bad_seed/)
  t.regex(stderr, /first run: skein service update --force bad_migrate$/m)
  t.like(await deploy('good', services('true')), { code: 0 })
  t.is(await problemOf('good_seed'), undefined)
})

containerTest('a deployment outlives its client, and the next one waits for it', async (t) => {
  const shop = new Shop(swarm, 'gated')
  const release = shop.hold('migrate', 1)
  const first = shop.deploy(node, 1)
  await shop.untilLogged('migrate begins 1')
  await first.kill('SIGKILL')
  const second = shop.deploy(node, 2)
  await shop.untilDeployment(node, 2, 'queued')
  release()
  const { code, stdout, stderr } = await second.result
  t.is(code, 0, stderr)
  t.regex(stdout, /^Waiting for deployment 1 of gated/m)
  t.deepEqual(shop.log(), [...stepsOf(1), ...stepsOf(2)])
})

containerTest('doctor checks the selected daemon, and knows its ports', async (t) => {
  const { stdout } = await skein(node, 'doctor')
  t.regex(stdout, /^ok +mesh port: port \d+ is in use by this node$/m)
  t.true(stdout.includes(`data directory: ${node.dataDirectory}`))
})

containerTest('status and ps explain an early exit and a wrong target port', async (t) => {
  await create('exits', '--detach --restart-delay 10m', 'true')
  const healthy = '--health-cmd true --health-interval 1s --stop-grace-period 0s'
  await create('deaf', `--detach ${healthy} --publish 18227:3000`, 'exec sleep 1000')
  const reasons = {
    exits: 'restarting; the program exited with status 0',
    deaf: 'nothing listens on target port 3000/tcp',
  }
  for (const [name, reason] of Object.entries(reasons)) {
    await until(
      `status to explain ${name}`,
      async () => (await problemOf(name))?.['Reason'] === reason,
    )
    t.is(
      await skeinOk(node, 'ps', '--filter', `service=${name}`, '--format', '{{.Reason}}'),
      reason,
    )
  }
})
