/** Checks scheduled jobs and the rotation of secrets and configs through the CLI, on one node. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { skein, skeinOk, until, type CommandResult } from '../../scripts/daemon-process.ts'
import type { ScheduleJson } from '../../src/api/services/schedule-json.ts'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const NEEDS = ['root', 'mounts', 'busybox'] as const
const containerTest = testRequiring(...NEEDS)
const dockerTest = testRequiring(...NEEDS, 'docker')

const swarm = new TestSwarm(1, 125)
const node = swarm.node(0)
const hasPrerequisites = firstMissing(...NEEDS) === undefined

test.before(async () => {
  if (!hasPrerequisites) return
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
})
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

function create(name: string, flags: readonly string[], script: string): Promise<CommandResult> {
  const args = ['--name', name, '--stop-grace-period', '0s', ...flags, IMAGE, 'sh', '-c', script]
  return skein(node, 'service', 'create', ...args)
}

function file(name: string, content: string): string {
  const path = join(swarm.directory, name)
  writeFileSync(path, content)
  return path
}

async function scheduleOf(name: string): Promise<ScheduleJson> {
  const format = ['--format', '{{json .SkeinSchedule}}']
  return JSON.parse(await skeinOk(node, 'service', 'inspect', ...format, name)) as ScheduleJson
}

containerTest('a job in a stack runs on its schedule, and ps lists the runs', async (t) => {
  const deploy = { labels: ['skein.schedule="*/2 * * * * *"'] }
  const services = { tick: { image: IMAGE, command: ['true'], entrypoint: [], deploy } }
  const stack = file('cron.yml', JSON.stringify({ services }))
  t.regex(await skeinOk(node, 'stack', 'deploy', '-c', stack, 'cron'), /cron_tick: scheduled/)
  await until('two runs have completed', async () => {
    const { Runs } = await scheduleOf('cron_tick')
    return Runs.filter(({ State }) => State === 'completed').length >= 2
  })
  const { stdout, stderr } = await skein(node, 'service', 'ps', 'cron_tick')
  t.regex(stdout, /^ID +NAME.*\n(\w+ .*cron_tick\.1.*\n)+$/)
  t.regex(stderr, /runs at "\*\/2 \* \* \* \* \*" \(UTC\); next run .*\n[^]* UTC {2}completed /)
  await skeinOk(node, 'service', 'rm', 'cron_tick')
})

containerTest('service run reports the result, and a failure is a problem', async (t) => {
  const flags = ['--schedule', '0 3 29 2 *', '--schedule-timezone', 'Europe/Berlin']
  const created = await create('report', flags, 'echo "ran $DO"; $DO')
  t.regex(created.stdout, /next run in .*-02-29 03:00:00 CET\n/)
  t.regex(await skeinOk(node, 'service', 'ls'), /replicated job +0\/0 \(next run in /)
  t.regex(await skeinOk(node, 'explain', 'report'), /between runs, and the next one is at/)
  const update = (...args: string[]) => skeinOk(node, 'service', 'update', ...args, 'report')
  await update('--env-add', 'DO=false')
  t.deepEqual((await scheduleOf('report')).Runs, [])

  const failed = await skein(node, 'service', 'run', 'report')
  t.is(failed.code, 1)
  t.regex(failed.stderr, /did not complete: the task on n1 exited with status 1\n[^]*ran false/)
  t.regex((await skein(node, 'status')).stdout, /the last run failed/)

  await update('--env-add', 'DO=sleep 1000', '--schedule-timeout', '1s')
  t.regex((await skein(node, 'service', 'run', 'report')).stderr, /its time limit of 1s/)

  await update('--env-add', 'DO=true', '--schedule-timeout', '0')
  t.like(await skein(node, 'service', 'run', 'report'), { code: 0, stderr: '' })
  t.notRegex((await skein(node, 'status')).stdout, /the last run/)
  const pretty = await skeinOk(node, 'service', 'inspect', '--pretty', 'report')
  t.regex(pretty, /Next Run:\s+\S+ 03:00:00 CET\n Last Run:.* completed /)
})

containerTest('an unusable schedule is refused with the fix', async (t) => {
  const [hour, mode] = await Promise.all([
    create('bad', ['--schedule', '0 25 * * *'], 'true'),
    create('bad', ['--schedule', '@daily', '--mode', 'global'], 'true'),
  ])
  t.regex(hour.stderr, /"0 25 \* \* \*" is invalid: Invalid value for hour: 25/)
  t.regex(mode.stderr, /needs a job; create the service with --mode global-job/)
})

/** Returns the ID of a service's running task, and the content of a file in it. */
async function readInTask(service: string, path: string): Promise<readonly [string, string]> {
  const filter = ['--quiet', '--filter', 'desired-state=running']
  const id = (await skeinOk(node, 'service', 'ps', ...filter, service)).trim()
  return [id, (await skeinOk(node, 'exec', id, 'cat', path)).trim()]
}

dockerTest('a rotation survives a deployment, and a failed one can be undone', async (t) => {
  const script = 'grep -qv bad /run/secrets/key || exit 3; trap : HUP; while :; do sleep 1; done'
  const common = { image: IMAGE, command: ['sh', '-c', script], secrets: ['key'] }
  const app = {
    ...common,
    configs: ['site'],
    healthcheck: { test: 'grep -qv bad /run/secrets/key', interval: '200ms' },
    stop_grace_period: '0s',
    deploy: {
      labels: { 'skein.config-update': 'signal:HUP' },
      update_config: { monitor: '200ms' },
    },
  }
  const content = {
    services: { app, nightly: { ...common, deploy: { labels: { 'skein.schedule': 'off' } } } },
    secrets: { key: { file: file('key', 'one') } },
    configs: { site: { content: 'old' } },
  }
  const deploy = ['stack', 'deploy', '-c', file('shop.yml', JSON.stringify(content)), 'shop']
  await skeinOk(node, ...deploy)
  const rotated = await skeinOk(node, 'secret', 'rotate', 'shop_key', file('new', 'two'))
  t.regex(rotated, /kept as shop_key\.v1\nUpdating service shop_app\nJob shop_nightly gets it/)
  const [taskId, key] = await readInTask('shop_app', '/run/secrets/key')
  t.is(key, 'two')

  await skeinOk(node, 'config', 'rotate', 'shop_site', file('new', 'new'))
  const redeployed = await skein(node, ...deploy)
  t.is(redeployed.code, 0)
  t.regex(redeployed.stderr, /secret shop_key has been rotated[^]*config shop_site has been/)
  const [laterTaskId, site] = await readInTask('shop_app', '/site')
  t.is(site, 'new')
  t.is(laterTaskId, taskId, 'the container reloads its config')

  const failed = await skein(node, 'secret', 'rotate', 'shop_key', file('new', 'bad'))
  t.is(failed.code, 1)
  t.regex(failed.stderr, /update paused[^]*skein secret rotate --to-version 2 shop_key\n$/)
  await skeinOk(node, 'secret', 'rotate', '--to-version', '2', 'shop_key')
  t.is((await readInTask('shop_app', '/run/secrets/key'))[1], 'two')

  const label = ['--label', 'skein.rotate=true']
  t.is((await docker(node, 'secret', 'create', ...label, 'shop_key', file('new', 'four'))).code, 0)
  t.regex(await skeinOk(node, 'secret', 'ls'), /shop_key\.v2 /)
  t.deepEqual((await scheduleOf('shop_nightly')).Runs, [])
})
