/** Simulates one round of user activity. Each round removes everything that it creates. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { makeDemoImage } from '../../../scripts/make-image.ts'
import type { Random } from '../../../src/base/random.ts'
import { api, skeinOk, until } from '../../../scripts/daemon-process.ts'
import type { TestSwarm } from '../../harness/swarm.ts'
import { nodeIdOf } from '../../harness/web.ts'

const SECOND_NS = 1_000_000_000
const NETWORKS = 4
const TIMEOUT_MS = 60_000
/** Number of failed tasks to wait for in the crash loop. */
const CRASHES = 3

interface Spec {
  readonly Name: string
  readonly Mode: { readonly Replicated: { readonly Replicas: number } }
  readonly TaskTemplate: {
    readonly ContainerSpec: Readonly<Record<string, unknown>>
    readonly [part: string]: unknown
  }
  readonly [part: string]: unknown
}

interface ServiceJson {
  readonly Version: { readonly Index: number }
  readonly Spec: Spec
  readonly UpdateStatus?: { readonly State: string }
}

interface ServiceTask {
  readonly ID: string
  readonly ServiceID: string
  readonly DesiredState: string
  readonly Status: { readonly State: string }
  readonly Spec: { readonly ContainerSpec: { readonly Env?: readonly string[] } }
}

/** A user who sends commands to the first node, while the last node leaves and rejoins. */
export class User {
  readonly #swarm: TestSwarm
  readonly #random: Random
  /** IDs of all tasks seen so far. */
  readonly tasks = new Set<string>()

  constructor(swarm: TestSwarm, random: Random) {
    this.#swarm = swarm
    this.#random = random
  }

  async round(number: number): Promise<void> {
    const image = await this.#loadImage(`churn:${number}`)
    const names = Array.from({ length: NETWORKS }, (_, index) => `net-${number}-${index}`)
    const networks = await Promise.all(names.map((name) => this.#createNetwork(name)))
    const create = (name: string, command: string): Promise<string> =>
      this.#createService({ name: `${name}-${number}`, image, command, networks })
    await Promise.all([
      create('web', 'exec serve').then((id) => this.#useAndRemove(id)),
      create('crash', 'exit 3').then((id) => this.#crashAndRemove(id)),
      this.#rejoinLastNode(),
    ])
    for (const id of networks) await this.#call('DELETE', `/networks/${id}`)
    await this.#call('DELETE', `/images/${image}`)
  }

  async #loadImage(tag: string): Promise<string> {
    const output = join(this.#swarm.directory, 'churn.tar')
    await makeDemoImage({ output, tag, content: this.#random.bytes(1024) })
    await skeinOk(this.#swarm.node(0), 'image', 'load', '--input', output)
    rmSync(output)
    return tag
  }

  async #createNetwork(name: string): Promise<string> {
    const body = { Name: name, Driver: 'overlay', EnableIPv6: this.#random.integer(2) === 1 }
    return ((await this.#call('POST', '/networks/create', body)) as { Id: string }).Id
  }

  async #createService(service: {
    readonly name: string
    readonly image: string
    readonly command: string
    readonly networks: readonly string[]
  }): Promise<string> {
    const { name, image, command, networks } = service
    const health = { Interval: SECOND_NS / 2, Timeout: 10 * SECOND_NS, Retries: 3 }
    const body = {
      Name: name,
      Mode: { Replicated: { Replicas: 2 + this.#random.integer(2) } },
      TaskTemplate: {
        ContainerSpec: {
          Image: image,
          Command: ['sh', '-c', command],
          Healthcheck: { Test: ['CMD-SHELL', 'wget -q -O /dev/null localhost'], ...health },
        },
        RestartPolicy: { Delay: SECOND_NS / 10 },
        Networks: networks.slice(0, 2).map((id) => ({ Target: id, Aliases: [`${name}-alias`] })),
      },
      UpdateConfig: { Parallelism: 0, Monitor: SECOND_NS, FailureAction: 'rollback' },
      EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 80 }] },
    }
    return ((await this.#call('POST', '/services/create', body)) as { ID: string }).ID
  }

  /** Scales the service, updates it, rolls back a failing update, and removes it. */
  async #useAndRemove(id: string): Promise<void> {
    await this.#untilRunning(id)
    const Replicas = 1 + this.#random.integer(4)
    await this.#update(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas } } }))
    await this.#untilRunning(id)
    await this.#update(id, (spec) => withContainerSpec(spec, { Env: ['VERSION=2'] }))
    await this.#untilRunning(id, 'VERSION=2')
    await this.#update(id, (spec) => withContainerSpec(spec, { Command: ['false'] }))
    await until(
      'the rollback',
      async () => (await this.#service(id)).UpdateStatus?.State === 'rollback_completed',
      TIMEOUT_MS,
    )
    await this.#removeService(id)
  }

  async #crashAndRemove(id: string): Promise<void> {
    await until(
      'crashes',
      async () => {
        const tasks = await this.#tasks(id)
        return tasks.filter((task) => task.Status.State === 'failed').length >= CRASHES
      },
      TIMEOUT_MS,
    )
    await this.#removeService(id)
  }

  /** Makes the last node leave and rejoin with a new identity. */
  async #rejoinLastNode(): Promise<void> {
    const last = this.#swarm.node(this.#swarm.daemons.length - 1)
    const id = await nodeIdOf(last)
    await skeinOk(last, 'swarm', 'leave')
    await until('the node to be down', async () => {
      const nodes = await this.#swarm.nodes(this.#swarm.node(0))
      return nodes.find((node) => node.ID === id)?.Status.State === 'down'
    })
    await this.#call('DELETE', `/nodes/${id}`)
    await this.#swarm.join(last, 'worker')
  }

  async #removeService(id: string): Promise<void> {
    await this.#call('DELETE', `/services/${id}`)
    const areTasksRemoved = async (): Promise<boolean> => (await this.#tasks(id)).length === 0
    await until('the tasks to be gone', areTasksRemoved, TIMEOUT_MS)
  }

  async #untilRunning(id: string, variable?: string): Promise<void> {
    const { Replicas } = (await this.#service(id)).Spec.Mode.Replicated
    const areReplicasRunning = async (): Promise<boolean> => {
      const tasks = (await this.#tasks(id)).filter((task) => {
        const { Env = [] } = task.Spec.ContainerSpec
        const isCurrent = variable === undefined || Env.includes(variable)
        return isCurrent && task.DesiredState === 'running' && task.Status.State === 'running'
      })
      return tasks.length === Replicas
    }
    await until(`${Replicas} replicas`, areReplicasRunning, TIMEOUT_MS)
  }

  async #update(id: string, change: (spec: Spec) => Spec): Promise<void> {
    // Retry if the control loop has modified the service in the meantime.
    await until('the update', async () => {
      const { Spec, Version } = await this.#service(id)
      await this.#call('POST', `/services/${id}/update?version=${Version.Index}`, change(Spec))
      return true
    })
  }

  async #service(id: string): Promise<ServiceJson> {
    return (await this.#call('GET', `/services/${id}`)) as ServiceJson
  }

  async #tasks(service: string): Promise<readonly ServiceTask[]> {
    // Filter here, because the API rejects a filter on a service that has been removed.
    const tasks = (await this.#call('GET', '/tasks')) as ServiceTask[]
    for (const { ID } of tasks) this.tasks.add(ID)
    return tasks.filter((task) => task.ServiceID === service)
  }

  #call(method: string, path: string, body?: unknown): Promise<unknown> {
    return api(this.#swarm.node(0).socket, method, path, body)
  }
}

function withContainerSpec(spec: Spec, part: Readonly<Record<string, unknown>>): Spec {
  const { TaskTemplate } = spec
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, ...part }
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } }
}
