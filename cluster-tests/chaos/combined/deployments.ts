/** Deploys the gated stack from a client, which keeps running while faults happen. */
import { rmSync } from 'node:fs'
import type { Problem } from '../../../src/api/problems/problem.ts'
import { seededRandom, type Random } from '../../../src/base/random.ts'
import type { Machine } from '../../harness/machine.ts'
import { loadImage, type ServiceJson } from '../commands.ts'
import { pick } from '../plan.ts'
import { Violation } from '../violations.ts'
import { IMAGES, SHOP } from '../workloads.ts'
import type { World } from '../world.ts'
import type { Feature } from './feature.ts'
import { servicesOf, writeProject, type Release } from './gated-stack.ts'

const SERVICES = servicesOf(SHOP)

export class Deployments implements Feature {
  readonly #world: World
  readonly #random = seededRandom(0)
  /** Resolves to whether the last deployment succeeded. */
  #client = Promise.resolve(true)
  #isRunning = false
  #isBroken = false

  constructor(world: World) {
    this.#world = world
  }

  setUp(manager: Machine): Promise<void> {
    return this.start(manager, this.#random)
  }

  /** Does nothing while another deployment runs, because Skein does not keep two of them apart. */
  async start(
    manager: Machine,
    random: Random,
    { isBroken = false, timeout = '60s' } = {},
  ): Promise<void> {
    const world = this.#world
    const release = { image: pick(random, IMAGES), version: world.newValue(), isBroken }
    if (this.#isRunning || !(await loadImage(world, manager, release.image))) return
    const command = await this.#prepare(manager, release, random)
    if (command === undefined) return
    world.note(`${manager.name} starts to deploy ${release.version}${isBroken ? ' (broken)' : ''}`)
    world.tally.add('deployments', 'started')
    this.#isRunning = true
    this.#isBroken = isBroken
    this.#client = this.#run(manager, [...command, '--timeout', timeout], release)
    // `settle` awaits the client, and so reports an error.
    void Promise.allSettled([this.#client]).then(() => (this.#isRunning = false))
  }

  async settle(manager: Machine, problems: readonly Problem[]): Promise<string[]> {
    if (this.#isRunning) return ['the deployment is still running']
    const hasSucceeded = await this.#client
    const failure = problems.find(
      ({ Kind, Subject }) => SERVICES.includes(Subject) && Kind.endsWith('-failed'),
    )
    if (failure !== undefined) {
      this.#world.note(`  ${failure.Kind}: ${failure.Subject}: ${failure.Reason}`)
      if (this.#isBroken && failure.Kind === 'job-failed')
        this.#world.tally.add('deployments', 'stopped by a failed migration')
    } else {
      if (problems.length > 0) return []
      const versions = await deployedVersions(manager)
      if (new Set(versions).size === 1) return []
      const state = `${SERVICES.join(', ')} have ${versions.join(', ')}`
      if (hasSucceeded) throw new Violation('a successful deployment is complete', [state])
      if ((await this.#world.ask(manager, 'status', '--check')).code !== 0) return [state]
      this.#world.reportKnownFailure('half-deployed', state)
    }
    await this.start(manager, this.#random)
    return ['the stack needs another deployment']
  }

  /** Signs in the foreground: two commands must not use the trust directory concurrently. */
  async #prepare(
    manager: Machine,
    release: Release,
    random: Random,
  ): Promise<string[] | undefined> {
    const world = this.#world
    const file = writeProject(world.path(SHOP.name), SHOP, release)
    if (random.integer(3) > 0) {
      const isSigned = await world.attempt(manager, 'trust', 'sign', release.image)
      return isSigned ? ['deploy', '-c', file] : undefined
    }
    const bundle = world.path(`${SHOP.name}.skein`)
    rmSync(bundle, { force: true })
    const pack = ['bundle', 'create', '--compose', '-c', file, '-o', bundle]
    return (await world.attempt(manager, ...pack)) ? ['bundle', 'apply', bundle] : undefined
  }

  async #run(manager: Machine, command: readonly string[], release: Release): Promise<boolean> {
    const { expectations, tally } = this.#world
    const isDone = await this.#world.attempt(manager, ...command)
    for (const service of SERVICES) expectations.record(service, 'version', release.version, isDone)
    if (isDone) tally.add('deployments', 'finished')
    if (isDone && release.isBroken)
      throw new Violation('a failed migration fails its deployment', [release.version])
    return isDone
  }
}

async function deployedVersions(manager: Machine): Promise<string[]> {
  const services = await manager.call<readonly ServiceJson[]>('GET', '/services')
  return SERVICES.map((name) => {
    const service = services.find(({ Spec }) => Spec.Name === name)
    const variables = service?.Spec.TaskTemplate.ContainerSpec.Env
    return variables?.find((variable) => variable.startsWith('VERSION=')) ?? 'nothing'
  })
}
