/** Tests `skein.replicas-per-site` with real containers at two sites, and with both CLIs. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PREREQUISITES = ['docker', 'root', 'busybox', 'mounts', 'overlays'] as const
const siteTest = testRequiring(...PREREQUISITES).serial

const swarm = new TestSwarm(2, 169)
const manager = swarm.node(0)
const nodeIds: string[] = []

function deployment(...flags: string[]): string[] {
  const labels = { 'skein.replicas-per-site': '1' }
  const deploy = { labels, update_config: { monitor: '100ms' } }
  const common = { image: IMAGE, volumes: ['data:/data'] }
  const services = {
    db: { ...common, stop_grace_period: '1s', deploy },
    migrate: {
      ...common,
      entrypoint: ['sh', '-c', 'exit 0'],
      deploy: { mode: 'replicated-job', labels },
    },
  }
  const path = join(swarm.directory, 'stack.yml')
  writeFileSync(path, JSON.stringify({ version: '3.8', services, volumes: { data: {} } }))
  return ['stack', 'deploy', ...flags, '--compose-file', path, 'shop']
}

function counts(): Promise<string> {
  return skeinOk(manager, 'service', 'ls', '--format', '{{.Replicas}}')
}

function updateNode(index: number, ...flags: string[]): Promise<string> {
  return skeinOk(manager, 'node', 'update', ...flags, nodeIds[index] ?? '')
}

async function taskIds(): Promise<string[]> {
  return (await swarm.tasks(manager)).map(({ ID }) => ID).toSorted()
}

test.before(async () => {
  if (firstMissing(...PREREQUISITES) !== undefined) return
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  nodeIds.push(...(await swarm.nodes(manager)).map(({ ID }) => ID))
  await updateNode(0, '--label-add', 'skein.site=leeds')
  await updateNode(1, '--label-add', 'skein.site=york')
})

test.after.always(() => swarm[Symbol.asyncDispose]())

siteTest('a stack runs at each site, and deploying it again changes nothing', async (t) => {
  t.regex((await skein(manager, ...deployment('--dry-run'))).stdout, /4 to start/)
  t.like(await skein(manager, ...deployment('--detach=false')), { code: 0 })
  t.is(await counts(), '2/2 (1 per site)\n0/2 (2/2 completed) (1 per site)')
  const before = await taskIds()
  t.like(await skein(manager, ...deployment('--dry-run')), { code: 0 })
  const again = await skein(manager, ...deployment('--detach=false'))
  t.is(again.code, 0)
  t.notRegex(again.stdout + again.stderr, /does not apply/)
  t.deepEqual(await taskIds(), before)
})

siteTest('a count is never ignored, and the docker CLI waits for the total', async (t) => {
  const refused = await skein(manager, 'service', 'scale', 'shop_db=1')
  t.not(refused.code, 0)
  t.regex(refused.stderr, /runs 1 replica at each site/)
  const { code, stdout, stderr } = await docker(manager, 'service', 'scale', 'shop_db=1')
  t.is(code, 0)
  t.regex(stderr, /the count of 1 does not apply/)
  t.regex(stdout, /2 out of 2 tasks/)
})

siteTest("a site's volume is not copied to another site", async (t) => {
  const [from = '', to = ''] = nodeIds
  const copy = await skein(manager, 'volume', 'copy', '--from', from, '--to', to, 'shop_data')
  t.regex(copy.stderr, /its data belongs to site leeds/)
})

siteTest('an update names a drained site instead of waiting for it', async (t) => {
  await updateNode(1, '--availability', 'drain')
  const update = await skein(manager, 'service', 'update', '--env-add', 'A=1', 'shop_db')
  t.is(update.code, 0)
  t.regex(update.stdout + update.stderr, /waiting for site york/)
  const warned = await docker(manager, 'service', 'update', '--detach', 'shop_db')
  t.regex(warned.stderr, /waiting for site york/)
  t.regex(await counts(), /^1\/1 \(1 per site, 1 site unavailable\)/)
})

siteTest("a relabelled node keeps its old site's data from the new one", async (t) => {
  await updateNode(1, '--availability', 'active', '--label-add', 'skein.site=hull')
  await until('the replica at the new site says why it waits', async () => {
    const tasks = await skeinOk(manager, 'service', 'ps', '--no-trunc', 'shop_db')
    return tasks.includes("another site's data") || undefined
  })
  t.regex((await skein(manager, 'status')).stdout, /has the data of site york/)
  t.regex((await skein(manager, 'explain', 'shop_db')).stdout, /another site's data/)
})
