/* The fixture fails a test that puts an unpromoted image outside the north. */
import test from 'ava'
import * as fc from 'fast-check'
import { isSwarmError } from '../../base/errors.ts'
import { TEST_SEED } from '../../base/testing/seed.ts'
import { withReplicas } from '../../store/specs/replicas.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { replicasOf } from '../model/service-mode.ts'
import { CanaryFixture, NORTH_FIRST } from '../testing/canary-fixture.ts'
import { withImage, withTemplate } from '../testing/specs.ts'

type Command = (web: CanaryFixture) => void

function update(change: (spec: ServiceSpec) => ServiceSpec): Command {
  return ({ swarm, id }) => swarm.updateService(id, change)
}

function labelled(spec: ServiceSpec, labels: Labels): ServiceSpec {
  return { ...spec, Labels: { ...spec.Labels, ...labels } }
}

function deploy(image: string): Command {
  return update((spec) => labelled(withImage(spec, image), NORTH_FIRST))
}

function rollBack({ swarm, id }: CanaryFixture): void {
  try {
    swarm.updateService(id, (spec) => spec, true)
  } catch (error) {
    if (!isSwarmError(error) || error.code !== 'FAILED_PRECONDITION') throw error
  }
}

/** `web:2` fails, and `web:3` works. Nothing here promotes either of them. */
const COMMANDS = {
  rollback: rollBack,
  repeat: update((spec) => spec),
  scale: update((spec) => withReplicas(spec, replicasOf(spec) === 6 ? 7 : 6)),
  stop: update((spec) => withReplicas(spec, 0)),
  label: update((spec) => labelled(spec, { team: `${spec.Labels?.['team']}+` })),
  force: update((spec) =>
    withTemplate(spec, { ForceUpdate: (spec.TaskTemplate.ForceUpdate ?? 0) + 1 }),
  ),
  'deploy 1': deploy('web:1'),
  'deploy 2': deploy('web:2'),
  'deploy 3': deploy('web:3'),
  'deploy 1 without the label': update((spec) => ({ ...withImage(spec, 'web:1'), Labels: {} })),
  'break 1': ({ swarm }) => void swarm.behaviours.set('web:1', 'fail'),
} satisfies Record<string, Command>

type Step = readonly [command: keyof typeof COMMANDS, seconds: number]

async function play(steps: readonly Step[], FailureAction: 'pause' | 'rollback'): Promise<void> {
  const config = { Parallelism: 0, Monitor: 1e9 }
  const fields = { UpdateConfig: { ...config, FailureAction }, RollbackConfig: config }
  const web = await new CanaryFixture().start({}, fields)
  web.swarm.behaviours.set('web:2', 'fail')
  for (const [command, seconds] of [...steps, ['rollback', 2] as const]) {
    COMMANDS[command](web)
    if (seconds > 0) await web.run(seconds)
  }
}

test('clearing the report of a failed canary does not let a rollback spread it', async (t) => {
  await t.notThrowsAsync(
    play(
      [
        ['deploy 2', 4],
        ['repeat', 1],
      ],
      'pause',
    ),
  )
})

test('no sequence of commands takes an unpromoted version past its canaries', async (t) => {
  const names = Object.keys(COMMANDS) as Step[0][]
  const seconds = fc.constantFrom(0, 0.3, 4)
  const first = fc.tuple(fc.constantFrom('deploy 2', 'deploy 3'), seconds)
  const others = fc.array(fc.tuple(fc.constantFrom('rollback', 'repeat', ...names), seconds), {
    maxLength: 6,
  })
  const action = fc.constantFrom('pause', 'rollback')
  const property = fc.property(first, others, action, (step, steps, onFailure) =>
    play([step, ...steps], onFailure),
  )
  await t.notThrowsAsync(fc.assert(property, { seed: TEST_SEED, numRuns: 60 }))
})
