/** Replaces and restores managers in swarms of real daemons. */
import test from 'ava'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { CLOCK_AT_1970, FROM_SOURCES } from '../harness/wrong-clock.ts'

test.serial(
  'a candidate replaces a dead leader, and the swarm survives another loss',
  async (t) => {
    await using swarm = new TestSwarm(4, 223, [
      {},
      {},
      { env: CLOCK_AT_1970, program: FROM_SOURCES },
    ])
    await swarm.start()
    await swarm.form(3)
    const survivor = swarm.node(1)
    const run = (line: string): Promise<string> => skeinOk(survivor, ...line.split(' '))
    const untilShown = (line: string, pattern: RegExp): Promise<unknown> =>
      until(`${line} to show ${pattern}`, async () => pattern.test(await run(line)), 60_000)
    await untilShown('status', /n3 at risk: its clock is \d+ years behind/)
    await run('node update --label-add skein.manager=candidate n4')
    await run('swarm update --autolock --managers 3 --manager-timeout 2s --dispatcher-heartbeat 2s')

    await swarm.node(0).kill('SIGKILL')
    await untilShown('status', /3 managers \(target 3, 0 candidates\)/)
    t.regex(await run('status'), /no candidate is available.*n1 demoted: .*root key/s)
    const audit = await run('audit')
    t.regex(audit, /promote candidate.*node n4 changed \(Role\)/)
    t.regex(audit, /replace manager.*node n1 changed \(Role, Labels\)/)

    await swarm.node(2).kill('SIGKILL')
    await untilShown('node ls', /n3 +Down/)
    const { stdout, stderr } = await skein(survivor, 'node', 'revoke', 'n1')
    t.regex(stdout, /Replaced the root key/)
    t.regex(stderr, /1 of 3 unreachable \(n3\)/)

    await swarm.node(3).kill('SIGKILL')
    await untilShown('node ls', /n4 +Unknown/)
  },
)

test.serial('a returning manager regains its role for its site, and for its data', async (t) => {
  await using swarm = new TestSwarm(4, 223)
  await swarm.start()
  await swarm.form(3)
  await swarm.loadImage()
  const run = (line: string): Promise<string> => skeinOk(swarm.node(0), ...line.split(' '))
  const untilManagers = (names: string): Promise<unknown> =>
    until(
      `the managers to be ${names}`,
      async () => {
        const rows = await run('node ls --format {{.Hostname}}:{{.ManagerStatus}}')
        return (
          rows
            .match(/n\d(?=:\w)/g)
            ?.toSorted()
            .join() === names
        )
      },
      60_000,
    )
  const loseAndRegain = async (): Promise<void> => {
    await swarm.cutPower(swarm.node(2))
    await untilManagers('n1,n2,n4')
    await swarm.node(2).start()
    await untilManagers('n1,n2,n3')
  }
  for (const [index, site] of ['south', 'west', 'north', 'south'].entries())
    await run(`node update --label-add skein.site=${site} n${index + 1}`)
  await run('node update --label-add skein.manager=candidate n4')
  await run('swarm update --managers 3 --manager-timeout 2s --dispatcher-heartbeat 2s')
  await loseAndRegain()

  await run('node update --label-add skein.site=north n4')
  await run(
    'service create -d --name db --label skein.volumes=pin --mount src=data,dst=/data ' +
      `--constraint node.role==manager --constraint node.labels.skein.site==north ${IMAGE}`,
  )
  const [before] = await swarm.untilRunning(swarm.node(0), 1)
  await loseAndRegain()
  const [after] = await swarm.untilRunning(swarm.node(0), 1)
  t.is(after?.NodeID, before?.NodeID)
})
