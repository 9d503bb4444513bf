import test from 'ava'
import { AllContainers } from '../../containers/all-containers.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { decodeContainerCreate } from '../containers/schemas/container-create.ts'
import { standaloneTraits } from './container-traits.ts'

test("joining a task on the host's network counts as using the host's network", (t) => {
  const body = { Image: 'app:1', HostConfig: { NetworkMode: 'container:web' } }
  const request = decodeContainerCreate(body, '')
  const traitsOn = (networkId: string): string[] => {
    const task: Partial<Task> = { spec: request.spec, networks: [{ networkId, aliases: [] }] }
    const containers = new AllContainers([() => [{ id: 'id', name: 'web', task: task as Task }]])
    return standaloneTraits(containers, request).map(({ type }) => type)
  }
  t.deepEqual(traitsOn('host'), ['host-network'])
  t.deepEqual(traitsOn('overlay'), [])
})
