/** Checks canaries with real daemons and containers, as a user sees them. */
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const containerTest = testRequiring('root', 'mounts', 'busybox').serial

const stackFile = (version: string, wait = '') => `
services:
  web:
    image: ${IMAGE}
    entrypoint: [sh, -c, '[ ${version} != bad ] && exec httpd -f; echo no till; exit 3']
    environment: { SEALED: word }
    stop_signal: SIGKILL
    deploy:
      mode: global
      update_config: { monitor: 500ms }
      rollback_config: { monitor: 500ms }
      labels: { skein.update.first: node.hostname==n2, ${wait && `skein.update.wait: ${wait}`} }
  migrate:
    image: ${IMAGE}
    entrypoint: [echo, '${version}']
    depends_on: { web: { condition: service_healthy } }
    deploy: { mode: replicated-job }
`

containerTest('an update waits for its canary, and a bad one goes no further', async (t) => {
  await using swarm = new TestSwarm(2, 243)
  using folder = mkdtempDisposableSync(join(tmpdir(), 'canaries-'))
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const manager = swarm.node(0)
  const run = async (...words: string[]) => {
    const result = await skein(manager, ...words)
    t.log(`$ skein ${words.join(' ')}\n${result.stdout}\n${result.stderr}`)
    return result
  }
  const deploy = (text: string, ...flags: string[]) => {
    const file = join(folder.path, 'stack.yml')
    writeFileSync(file, text)
    return run('stack', 'deploy', '--timeout', '30s', ...flags, '-c', file, 'shop')
  }
  const managerId = await skeinOk(manager, 'node', 'inspect', '-f', '{{.ID}}', 'self')
  const otherPids = async () =>
    (await runningTasks(manager, 'shop_web'))
      .filter(({ NodeID }) => NodeID === managerId)
      .map(({ Status }) => Status.ContainerStatus?.PID)
  t.is((await deploy(stackFile('1'))).code, 0)
  const before = await otherPids()
  t.is(before.length, 1)

  const bad = await deploy(stackFile('bad', '1h'))
  t.is(bad.code, 1)
  t.regex(bad.stderr, /rolled back[^]*no till[^]*Not deployed: shop_migrate/)
  t.regex((await deploy(stackFile('2'), '--dry-run')).stdout, /would wait for promotion/)
  const held = await deploy(stackFile('2'))
  t.is(held.code, 11)
  t.regex(held.stderr, /skein service promote shop_web[^]*Not deployed: shop_migrate/)
  const forced = await run('service', 'update', '--force', 'shop_web')
  t.is(forced.code, 11)
  t.regex(forced.stdout, /verify: Service shop_web awaiting promotion/)
  t.regex((await run('service', 'inspect', '--pretty', 'shop_web')).stdout, /Canaries:\s+waiting/)
  t.regex((await run('service', 'ps', 'shop_web')).stderr, /the canaries are running/)
  t.deepEqual(await otherPids(), before)

  t.is((await run('service', 'promote', 'shop_web')).code, 0)
  t.notDeepEqual(await otherPids(), before)
  await until('the audit event', async () => /canaries promoted/.test((await run('audit')).stdout))
  t.regex((await run('service', 'promote', 'shop_web')).stderr, /no update that is waiting/)
  t.is((await run('service', 'update', '--label-add', 'a=b', 'shop_web')).code, 0)
  t.is((await deploy(stackFile('3', '2s'))).code, 0)
})
