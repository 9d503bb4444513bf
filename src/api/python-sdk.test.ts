/**
 * Request bodies recorded from Docker's SDK for Python 5.0.3 (`call` names the SDK call), and the
 * specs that Docker stores for them. The specs use the API's field names, regardless of how the SDK
 * spelled them.
 */
import { readFileSync } from 'node:fs'
import test from 'ava'
import { send } from './testing/client.ts'
import type { ApiFixture } from './testing/fixture.ts'
import { startManagerFixture } from './testing/manager-steps.ts'

interface Call {
  readonly call: string
  readonly path: string
  readonly body: { readonly Name: string }
  readonly spec: {
    readonly TaskTemplate?: {
      readonly ContainerSpec?: object
      readonly Networks?: readonly { readonly Target: string }[]
    }
  }
}

const calls = readFileSync(new URL('testdata/python-sdk.jsonl', import.meta.url), 'utf8')
  .trim()
  .split('\n')
  .map((line) => JSON.parse(line) as Call)

test('requests from Docker’s SDK for Python are stored and returned as Docker would', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  for (const { call, path, body, spec } of calls) {
    const query = path.endsWith('/update') ? `?version=${versionOf(fixture, body.Name)}` : ''
    const response = await send(fixture.socketPath, { method: 'POST', path: path + query, body })
    t.true(response.status < 300, `${call}: ${response.text}`)
    if (path === '/networks/create') {
      t.deepEqual(fixture.swarm.store.find('networks', 'name', body.Name)[0]?.spec, spec, call)
    } else {
      const inspected = await send(fixture.socketPath, { path: `/services/${body.Name}` })
      t.deepEqual(
        (inspected.json() as { Spec: object }).Spec,
        withDockerDefaults(fixture, spec),
        call,
      )
    }
  }
})

/**
 * Returns the spec as Docker would store it: with defaults added and networks referred to by ID.
 */
function withDockerDefaults(fixture: ApiFixture, spec: Call['spec']): object {
  const { ContainerSpec, Networks, ...template } = spec.TaskTemplate ?? {}
  const resolved = Networks?.map((network) => {
    return {
      ...network,
      Target: fixture.swarm.store.find('networks', 'name', network.Target)[0]?.id,
    }
  })
  const TaskTemplate = {
    ForceUpdate: 0,
    Runtime: 'container',
    ...template,
    ...(resolved && { Networks: resolved }),
    ContainerSpec: { Isolation: 'default', ...ContainerSpec },
  }
  return { Labels: {}, ...spec, TaskTemplate }
}

function versionOf(fixture: ApiFixture, name: string): number {
  return fixture.swarm.store.find('services', 'name', name)[0]?.specVersion ?? 0
}
