/** The timeline of a manager and a worker. `on-demand/timeline.test.ts` has the long cases. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { SKEIN, api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { StatusReport } from '../../src/api/problems/status-report.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { timelineOf, untilEntries } from '../harness/timeline.ts'
import { WebhookReceiver } from '../harness/webhook-receiver.ts'

const test = testRequiring('root', 'mounts', 'busybox').serial

test('deployments and crashes outlast a restart, and a killed worker causes an alert', async (t) => {
  using receiver = await WebhookReceiver.start('127.247.0.9')
  await using swarm = new TestSwarm(2, 247)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const run = (line: string) => skeinOk(manager, ...line.split(' '))
  await run(`alert add --for 1h --webhook ${receiver.origin}`)
  await run(`service create -d --name job --restart-condition none --env A=hunter2 ${IMAGE} false`)
  await untilEntries(manager, 'kind=task-crashed')
  await run('service rm job')

  await worker.kill('SIGKILL')
  await manager.restart()
  const { stderr } = await skein(manager, 'timeline')
  t.is(stderr, `WARNING: the entries of ${worker.options.name} are missing (it is unreachable)\n`)
  await worker.start()
  await receiver.untilReceived({ kind: 'unclean-restart', subject: worker.options.name })
  await until('the problem to end', async () => {
    const { Problems } = (await api(manager.socket, 'GET', '/skein/status')) as StatusReport
    return Problems.every(({ Intended }) => Intended)
  })
  t.is(receiver.alerts.length, 1)

  await untilEntries(manager, 'kind=daemon-crashed,daemon-restarted', 2)
  const kinds = 'service-created,task-crashed,service-removed'
  t.is(
    await run(`timeline --service job --kind ${kinds} --format {{.Kind}}`),
    kinds.replaceAll(',', '\n'),
  )
  t.notRegex(JSON.stringify(await timelineOf(manager)), /hunter2/)
  t.regex((await timelineOf(worker)).Warnings.join(), /is a worker/)
  await t.throwsAsync(timelineOf(manager, 'node=typo'), { message: /node typo not found/ })
  await t.throwsAsync(timelineOf(manager, 'kind=typo'), { message: /unknown kind.*power-cut/ })

  t.log('removals and restores')
  const [archive, backup] = [
    join(manager.options.directory, 'data.tar'),
    join(manager.options.directory, 'backup'),
  ]
  await run(
    `service create -d --name s_a --label com.docker.stack.namespace=s --replicas 0 ${IMAGE}`,
  )
  const input = await run(`swarm backup --quiet ${backup}`)
  await run('stack rm s')
  execFileSync(SKEIN, ['--host', `unix://${manager.socket}`, 'swarm', 'restore', backup], { input })
  await run('volume create data')
  await run(`volume backup --output ${archive} data`)
  await run('volume rm data')
  await run(`volume restore --input ${archive} data`)
  await run(`node rm --force ${worker.options.name}`)
  await run('swarm init --force-new-cluster')
  const changes =
    'stack-removed,swarm-restored,volume-removed,volume-restored,node-removed,cluster-forced'
  t.is(await run(`timeline --kind ${changes} --format {{.Kind}}`), changes.replaceAll(',', '\n'))
})
