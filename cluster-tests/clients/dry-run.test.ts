/** Runs `--dry-run` on a manager that is not the leader, and then makes the changes for real. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import type { PredictionJson } from '../../src/api/dry-run/prediction-json.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const STACK = `
services:
  web:
    image: ${IMAGE}
    environment: {PASSWORD: secret}
    secrets: [key]
    stop_grace_period: 0s
    deploy: {replicas: 2}
secrets:
  key: {file: stack.yml}
`

test.serial('a dry run writes nothing, and predicts what the real command does', async (t) => {
  await using swarm = new TestSwarm(2, 153)
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  const follower = swarm.node(1)
  const file = join(swarm.directory, 'stack.yml')
  await writeFile(file, STACK)
  const deploy = ['stack', 'deploy', '--compose-file', file, 'shop']
  const drain = ['node', 'update', '--availability', 'drain', 'n1']
  await skeinOk(follower, ...deploy)
  await swarm.untilRunning(follower, 2)

  // The version of a new object is the index of its log entry.
  let markers = 0
  const nextIndex = async (): Promise<number> => {
    const Name = `marker-${markers++}`
    await api(follower.socket, 'POST', '/configs/create', { Name, Data: btoa('x') })
    const config = await api(follower.socket, 'GET', `/configs/${Name}`)
    return (config as { readonly Version: { readonly Index: number } }).Version.Index
  }
  // The nodes may still be reporting on themselves, so one round without an entry is the proof.
  const [unplaceable, redeployed, drained] = await until(
    'a round without a log entry',
    async () => {
      const index = await nextIndex()
      const big = ['--name', 'big', '--reserve-memory', '4000G', IMAGE]
      const results = await Promise.all([
        skein(follower, 'service', 'create', '--dry-run', ...big),
        skein(follower, ...deploy, '--dry-run'),
        skein(follower, ...drain, '--dry-run', '--json'),
      ])
      return (await nextIndex()) === index + 1 && results
    },
  )

  t.like(unplaceable, { code: 10, stderr: '' })
  t.regex(
    unplaceable.stdout,
    /pending +big\.1: no suitable node \(insufficient resources on 2 nodes/,
  )
  // The encrypted environment and secret, and the pinned image, must not look like changes.
  t.like(redeployed, { code: 0, stdout: 'No changes.\n' })

  t.is(drained.code, 10)
  const moves = (JSON.parse(drained.stdout) as PredictionJson).Services.flatMap(
    ({ Tasks }) => Tasks,
  )
  t.like(moves, [{ Action: 'move', From: 'n1', To: 'n2' }])
  const before = new Set((await swarm.running(follower)).map(({ ID }) => ID))
  await skeinOk(follower, ...drain)
  const moved = await until('the task to move', async () => {
    return (await swarm.running(follower)).find(({ ID }) => !before.has(ID))
  })
  t.deepEqual(
    moves.map(({ Slot }) => Slot),
    [moved.Slot],
  )
})
