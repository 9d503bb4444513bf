/** What an operator sees and does at a site with a standby, with and without a quorum. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import type { Machine } from '../harness/machine.ts'
import { createJournal, readJournal, untilAdopted, untilTakenOver } from '../harness/pairs.ts'
import { AT_SITE, SITE_NEEDS, Site } from '../harness/site.ts'
import { IMAGE } from '../harness/swarm.ts'

const test = testRequiring(...SITE_NEEDS).serial

function run({ daemon }: Machine, command: string): Promise<string> {
  return skeinOk(daemon, ...command.split(' '))
}

function untilShows(machine: Machine, command: string, text: string): Promise<string> {
  return until(`${command} on ${machine.name} to show "${text}"`, async () => {
    const output = await run(machine, command)
    if (!output.includes(text)) throw new Error(output)
    return output
  })
}

/** Returns the primary and the standby. */
async function createPair(site: Site): Promise<[Machine, Machine]> {
  const flags = ['--name', 'db', '--label', 'skein.standby=5s', '--mount', 'src=data,dst=/data']
  await site.ok('service', 'create', ...flags, ...AT_SITE, IMAGE)
  const ready = /db\.1 is running on (\w+); standby on (\w+): ready, data \w+ old/
  const [, primary = '', standby = ''] = await site.untilOutput(ready, 'status')
  return [site.machine(primary), site.machine(standby)]
}

/** Runs the commands that must find `db` on a machine that has taken it over without a leader. */
async function useLocalTask(t: ExecutionContext, site: Site, machine: Machine): Promise<void> {
  await run(machine, 'kill db')
  await untilShows(machine, 'exec db env', `NODE=${machine.name}`)
  const [container] = site.containers('db')
  t.is((await run(machine, 'inspect --type container --format {{.Id}} db')).trim(), container?.task)
  for (const target of ['db', 'db.1']) {
    const checked = await machine.call('POST', `/skein/port-forward/${target}/check`)
    t.deepEqual(checked, { Task: 'db.1', Node: machine.name })
  }
  t.regex(await run(machine, 'stats --no-stream db'), /^db /m)
  const archive = join(site.directory, 'data.tar')
  await run(machine, 'exec db touch /data/taken-over')
  await run(machine, `volume backup --output ${archive} data`)
  t.true(readFileSync(archive).includes('taken-over'))
}

test('workers without an uplink hand over and hold a task, and report that later', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'worker' })
  const [first, second] = await createPair(site)
  t.is((await site.ok('service', 'ps', '--format', '{{.Node}}', 'db')).trim(), first.name)
  await site.ok('status', '--check')
  site.setUplink('down')

  const late = await skein(second.daemon, 'task', 'take-over', '--timeout', '1ms', 'db')
  t.regex(late.stderr, /called off/)
  await run(second, 'task take-over db')
  await untilShows(first, 'status', `running on ${second.name}; standby on ${first.name}: ready`)
  await run(second, 'task hold db.1')
  t.deepEqual(site.containers('db'), [])
  await untilShows(second, 'status', 'db held: an operator has stopped db.1')
  await run(second, 'task release db')
  await untilShows(second, 'exec db.1 env', `NODE=${second.name}`)
  await run(second, 'logs db')
  await useLocalTask(t, site, second)

  site.setUplink('up')
  await site.untilOutput(/task db\.1 released/, 'audit')
  t.is((await site.ok('audit')).match(/task db\.1 (taken over|held|released)/g)?.length, 3)
})

test('a manager without a quorum shows its standby as the running task', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  const [first, second] = await createPair(site)
  await first.cutPower()
  const status = await untilShows(second, 'status', `db.1 is running on ${second.name}`)
  t.notRegex(status, /db (0\/1|moved)/)
  const tasks = await run(second, 'service ps --format {{.Node}}:{{.CurrentState}} db')
  t.regex(tasks, new RegExp(`^${second.name}:Running.*\n?$`))
  t.is((await run(second, 'service ls --format {{.Replicas}}')).trim(), '1/1')
  t.regex(
    await run(second, 'explain db'),
    new RegExp(`1 of 1 replica running\nRunning on ${second.name}\n`),
  )
  t.regex(await run(second, 'events --since 1h --until 0s'), /primary\.new=/)
  await run(second, 'exec db env')
  await run(second, 'service logs db')
  await useLocalTask(t, site, second)
  t.regex(await run(second, 'volume ls --all-nodes'), new RegExp(`data +${second.name} +live`))
  await first.start()
  await untilShows(first, 'status', `running on ${second.name}; standby on ${first.name}: ready`)
  await untilShows(first, 'status --check', '1/1 converged')
  await run(first, 'service update --force db')
})

test('a drain hands over to the standby, and the node later stands by on its old data', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'worker' })
  const { primary, standby } = await createJournal(site)
  await site.ok('node', 'update', '--availability', 'drain', primary.name)
  await untilTakenOver(site, 'journal', standby)
  await until('the end of the drain', async () => {
    const format = ['--format', '{{.SkeinDrain.Done}}']
    return (await site.ok('node', 'inspect', ...format, primary.name)).trim() === 'true'
  })
  t.deepEqual(await readJournal(site, standby), [primary.name, standby.name])
  t.regex(await site.ok('events', '--since', '1h', '--until', '0s'), /primary\.new=/)

  await site.ok('node', 'update', '--availability', 'active', primary.name)
  await untilAdopted(site, 'journal')
  t.notRegex(await site.ok('volume', 'ls', '--all-nodes'), /-kept-/)
  await site.untilOutput(/1\/1 converged/, 'status', '--check')
})
