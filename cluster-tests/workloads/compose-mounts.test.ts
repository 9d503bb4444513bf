/** The bind mounts of `skein deploy`, with tasks on a worker. */
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { skein } from '../../scripts/daemon-process.ts'
import { IMAGE } from '../harness/swarm.ts'
import { VolumeSwarm } from '../harness/volume-swarm.ts'

const NEEDS = ['root', 'mounts', 'busybox'] as const
const mountTest = testRequiring(...NEEDS).serial
const canRun = firstMissing(...NEEDS) === undefined
const swarm = new VolumeSwarm(246)

test.before(() => canRun && swarm.prepare())
test.after.always(() => canRun && swarm[Symbol.asyncDispose]())

function write(name: string, content: string | Buffer, mode = 0o644): void {
  const path = join(swarm.directory, name)
  fs.mkdirSync(dirname(path), { recursive: true })
  fs.writeFileSync(path, content, { mode })
}

function writeProject(
  stack: string,
  mounts: Record<string, string[]>,
  constraints = ['node.role==worker'],
): void {
  const common = {
    image: IMAGE,
    user: '1000',
    entrypoint: ['sh', '-c', 'trap exit TERM; sleep 1000 & wait'],
    deploy: {
      update_config: { monitor: '100ms' },
      rollback_config: { monitor: '100ms' },
      placement: { constraints },
    },
  }
  const services = Object.entries(mounts).map(([name, volumes]) => [name, { ...common, volumes }])
  write(`${stack}/compose.yaml`, JSON.stringify({ services: Object.fromEntries(services) }))
}

async function deploy(stack: string, ...flags: string[]): Promise<string> {
  const file = join(swarm.directory, stack, 'compose.yaml')
  const { code, stdout, stderr } = await skein(
    swarm.node(0),
    'deploy',
    '--timeout',
    '40s',
    '-c',
    file,
    ...flags,
  )
  if (code !== 0) throw new Error(stdout + stderr)
  return stdout + stderr
}

function shell(service: string, script: string): Promise<string> {
  return swarm.ok('exec', `${service}.1`, 'sh', '-ec', script)
}

mountTest('local files follow each deployment, and data is filled once', async (t) => {
  write('app/run.sh', '#!/bin/sh\necho one', 0o700)
  write('app/site/page', 'page\n')
  fs.symlinkSync('page', join(swarm.directory, 'app/site/link'))
  write('app/data/seed', 'seed\n')
  write('app/acme.json', '', 0o600)
  writeProject('app', {
    web: ['./run.sh:/site/run.sh', './site:/site:ro', './data:/data', './acme.json:/acme.json'],
    logs: ['./data/logs:/logs', './data:/data:ro'],
  })
  t.regex(await deploy('app'), /\.\/data: becomes volume app_data-\w+, which is filled once/)
  t.is(await shell('app_web', '/site/run.sh; cat /site/link /data/seed'), 'one\npage\nseed')
  await shell(
    'app_web',
    'echo real >/data/seed; echo key >/acme.json; test ! -e /.skein; ! touch /site/page',
  )
  t.is(await shell('app_logs', 'echo log >/logs/a; cat /data/seed /data/logs/a'), 'real\nlog')

  write('app/data/seed', 'edited\n')
  write('app/run.sh', '#!/bin/sh\necho two')
  const output = await deploy('app')
  t.regex(output, /\.\/data: volume \S+ on n2 keeps its data/)
  t.regex(output, /the service may have changed them.*app\/data\/seed/)
  t.notRegex(output, /Updating service app_logs/)
  t.is(await shell('app_web', '/site/run.sh; cat /data/seed /acme.json'), 'two\nreal\nkey')
})

mountTest('files roll back, and data outlives its stack', async (t) => {
  t.notRegex(await deploy('app'), /Updating|Creating/)
  await swarm.ok('service', 'rollback', 'app_web')
  t.is(await shell('app_web', '/site/run.sh'), 'one')
  await swarm.ok('stack', 'rm', '--detach=false', 'app')
  const [volume = ''] = /app_data-\w+/.exec(await deploy('app')) ?? []
  t.is(await shell('app_web', 'cat /data/seed /acme.json'), 'real\nkey')
  await swarm.ok('cp', join(swarm.directory, 'app/data/seed'), 'app_web.1:/data')
  t.is(await shell('app_web', 'cat /data/seed'), 'edited')

  await swarm.ok('stack', 'rm', '--detach=false', 'app')
  await swarm.untilOutput(/app_data/, 'volume', 'rm', '--node', 'n2', volume)
  write('app/data/seed', 'again\n')
  await deploy('app')
  t.is(await shell('app_web', 'cat /data/seed /acme.json'), 'again\nkey')
})

mountTest("edits are sent on request, and spare the service's writes (long)", async (t) => {
  for (const name of ['app.yml', 'rows', 'journal']) write(`conf/data/${name}`, 'first\n')
  writeProject('conf', { web: ['./data:/data'] })
  await deploy('conf')
  await shell('conf_web', 'echo live >/data/rows; rm /data/journal; touch /dev/shm/old-task')
  write('conf/data/app.yml', 'edited\n')
  // A new checkout makes stale files look like edits.
  for (const name of ['rows', 'journal']) write(`conf/data/${name}`, 'first\n')
  const advice =
    /edits are not sent: \S+app\.yml\n.*: skein .*deploy --compose-file .* --send '?([^'\n]+)/
  const output = await deploy('conf')
  const [, folder = ''] = advice.exec(output) ?? []
  t.regex(output, /version of one: skein .*deploy .* --send '?\S+\/data\/(?:rows|journal)'?$/m)
  await t.throwsAsync(deploy('conf', '--send', folder, '--dry-run'), { message: /Would send/ })
  t.is(await shell('conf_web', 'cat /data/app.yml'), 'first')
  await deploy('conf', '--send', folder)
  const read = 'test ! -e /dev/shm/old-task; test -w /data/app.yml; cat /data/*'
  t.is(await shell('conf_web', read), 'edited\nlive')
  await deploy('conf', '--send', join(folder, 'rows'))
  t.is(await shell('conf_web', read), 'edited\nfirst')
})

mountTest('a large folder is uploaded to the node of its task (long)', async (t) => {
  write('big/data/blob', randomBytes(20_000_000))
  write('big/site/blob', randomBytes(3_000_000))
  writeProject('big', { db: ['./data:/data', './site:/site:ro'] })
  await t.throwsAsync(deploy('big', '--dry-run'), { message: /This was a dry run/ })
  t.notRegex(await swarm.ok('volume', 'ls', '--all-nodes'), /big_/)
  t.regex(await deploy('big'), /Filling volume big_data/)
  t.is(await shell('big_db', 'echo >>/data/blob; cat /data/blob /site/blob | wc -c'), '23000001')
  t.notRegex(await deploy('big'), /Filling|Updating/)
  write('big/site/blob', randomBytes(2_000_000))
  await deploy('big')
  t.is(await shell('big_db', 'cat /data/blob /site/blob | wc -c'), '22000001')
})

mountTest('a host directory is created once, and keeps its services (long)', async (t) => {
  const path = join(swarm.directory, 'disk/media')
  writeProject('nas', { reader: [`${path}:/media:ro`] }, [])
  await t.throwsAsync(deploy('nas'), { message: /disk\/media does not exist on n1.*n2/ })
  writeProject('nas', { writer: [`${path}:/media`], reader: [`${path}:/media:ro`] }, [])
  await deploy('nas')
  await shell('nas_writer', 'touch /media/film')
  const nodes = await swarm.ok('stack', 'ps', '--format', '{{.Node}}', 'nas')
  t.regex(nodes, /^(n\d)\n\1$/)
  t.notRegex(await deploy('nas'), /Updating/)

  await swarm.setAvailability(nodes.slice(0, 2), 'drain')
  await swarm.untilOutput(/waiting for node n\d, which has volume nas_host-/, 'status')
  fs.renameSync(path, `${path}.away`)
  await swarm.setAvailability(nodes.slice(0, 2), 'active')
  await swarm.untilOutput(/nas_writer.*disk\/media has disappeared from node/, 'status')
  await t.throwsAsync(deploy('nas'), { message: /has disappeared from n\d; mount its disk/ })
  t.false(fs.existsSync(path))
  fs.renameSync(`${path}.away`, path)
  await swarm.untilOutput(/film/, 'exec', 'nas_writer.1', 'ls', '/media')

  await swarm.setAvailability(nodes.slice(0, 2), 'drain')
  await swarm.untilOutput(/accept-volumes --start-empty nas_writer/, 'explain', 'nas_writer')
  await swarm.untilOutput(/nas_writer/, 'service', 'accept-volumes', '--start-empty', 'nas_writer')
  await swarm.untilOutput(/film/, 'exec', 'nas_reader.1', 'ls', '/media')
  t.notRegex(await deploy('nas'), /Updating/)
})
