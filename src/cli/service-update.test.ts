/**
 * Tests `./skein service update` and `rollback` on every part of a spec, against a real API server.
 */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { manager, skein } from './testing/skein.ts'

interface ServiceFixture {
  /** Runs `skein service …` and expects it to succeed. */
  readonly service: (line: string) => Promise<void>
  /** Runs `skein service …`, expects it to fail and returns its standard error. */
  readonly expectFailure: (line: string) => Promise<string>
  readonly network: (name: string) => Promise<void>
  readonly spec: () => ServiceSpec
}

async function setUp(t: ExecutionContext): Promise<ServiceFixture> {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const run = (line: string): ReturnType<typeof skein> => skein(fixture, ...line.split(' '))
  const succeed = async (line: string): Promise<void> => {
    const { exitCode, err } = await run(line)
    t.is(exitCode, 0, `${line}: ${err}`)
  }
  return {
    service: (line) => succeed(`service ${line}`),
    network: (name) => succeed(`network create ${name}`),
    async expectFailure(line) {
      const { exitCode, err } = await run(`service ${line}`)
      t.not(exitCode, 0, line)
      return err
    },
    spec() {
      const [service] = fixture.swarm.store.find('services', 'name', 'web')
      if (service === undefined) throw new Error('service web not found')
      return service.spec
    },
  }
}

test('labels, mounts, constraints and preferences can be added and removed individually', async (t) => {
  const { service, spec } = await setUp(t)
  const lists =
    '-l a=1 -l b=2 --container-label c=3 --mount type=tmpfs,dst=/t --constraint node.labels.x==1'
  await service(`create -d --name web ${lists} --placement-pref spread=node.labels.site web:1`)
  const labels = '--label-add b=3 --label-add d= --label-rm a --container-label-rm c'
  const mounts = '--mount-add type=bind,src=/etc,dst=/e --mount-add type=tmpfs,dst=/u --mount-rm /t'
  const placement =
    '--constraint-add node.labels.y==2 --constraint-rm node.labels.x==1 ' +
    '--placement-pref-add spread=node.id'
  await service(`update -d ${labels} ${mounts} ${placement} web`)
  const { Labels: serviceLabels, TaskTemplate: template } = spec()
  t.deepEqual(serviceLabels, { b: '3', d: '' })
  t.deepEqual(template.ContainerSpec.Labels, {})
  t.deepEqual(
    template.ContainerSpec.Mounts?.map(({ Target: target }) => target),
    ['/e', '/u'],
  )
  t.deepEqual(template.Placement?.Constraints, ['node.labels.y==2'])
  t.deepEqual(template.Placement?.Preferences, [
    { Spread: { SpreadDescriptor: 'node.labels.site' } },
    { Spread: { SpreadDescriptor: 'node.id' } },
  ])
})

test('ports are removed by target, and republishing a port replaces its target', async (t) => {
  const { service, spec, expectFailure } = await setUp(t)
  await service('create -d --name web -p 8080:80 -p 53:53/udp -p 9000:90 web:1')
  await service('update -d --publish-rm 80 --publish-rm 53 --publish-add 9000:91 web')
  const ports = spec().EndpointSpec?.Ports?.map(
    ({ PublishedPort: published, TargetPort: target, Protocol: protocol }) =>
      `${published}:${target}/${protocol}`,
  )
  t.deepEqual(
    ports,
    ['53:53/udp', '9000:91/tcp'],
    'a port with a different protocol should be kept',
  )
  await service('update -d --publish-rm 53/udp --publish-rm 91 --endpoint-mode dnsrr web')
  t.deepEqual(spec().EndpointSpec, { Mode: 'dnsrr', Ports: [] })
  t.regex(await expectFailure('update -d --publish-add nonsense web'), /invalid port "nonsense"/)
})

test('networks are added and removed by name, and an unknown network changes nothing', async (t) => {
  const { service, network, spec, expectFailure } = await setUp(t)
  for (const name of ['front', 'back']) await network(name)
  await service('create -d --name web --network front web:1')
  const [first] = spec().TaskTemplate.Networks ?? []
  await service('update -d --network-add name=back,alias=db web')
  t.is(spec().TaskTemplate.Networks?.length, 2)
  await service('update -d --network-add name=back,alias=base --network-rm front web')
  const [remaining, ...others] = spec().TaskTemplate.Networks ?? []
  t.deepEqual(remaining?.Aliases, ['base'])
  t.not(remaining?.Target, first?.Target)
  t.deepEqual(others, [])
  const before = spec()
  t.regex(await expectFailure('update -d --network-rm nosuch web'), /nosuch/)
  t.deepEqual(spec(), before)
})

test('limits, the restart policy and container settings can be changed individually', async (t) => {
  const { service, spec } = await setUp(t)
  const limits = '--limit-cpu .5 --limit-memory 64m --restart-delay 3s --restart-condition any'
  const options = '--hostname h --init --cap-add NET_ADMIN'
  await service(`create -d --name web ${limits} ${options} --generic-resource gpu=1 web:1`)
  const change = '--limit-memory 128m --reserve-cpu .25 --restart-max-attempts 4 --user 7'
  const generic = '--generic-resource-rm gpu --generic-resource-add radio=2'
  const flags = '--init=false --read-only --stop-grace-period 3s --cap-drop NET_ADMIN'
  await service(`update -d ${change} ${flags} ${generic} --replicas-max-per-node 2 web`)
  const { ContainerSpec: container, ...template } = spec().TaskTemplate
  t.deepEqual(template.Resources, {
    Limits: { NanoCPUs: 5e8, MemoryBytes: 128 * 1024 ** 2 },
    Reservations: {
      NanoCPUs: 2.5e8,
      GenericResources: [{ DiscreteResourceSpec: { Kind: 'radio', Value: 2 } }],
    },
  })
  t.like(template.RestartPolicy, { Condition: 'any', Delay: 3e9, MaxAttempts: 4 })
  t.is(template.Placement?.MaxReplicas, 2)
  t.like(container, { Hostname: 'h', User: '7', Init: false, ReadOnly: true, StopGracePeriod: 3e9 })
  t.deepEqual(container.CapabilityAdd ?? [], [])
  t.is(container.CapabilityDrop?.length, 1)
})

test('a rollback restores the previous spec and cannot be combined with other flags', async (t) => {
  const { service, spec, expectFailure } = await setUp(t)
  await service('create -d --name web -l a=1 web:1')
  await service('update -d --label-add a=2 web')
  await service('update -d --rollback web')
  t.deepEqual(spec().Labels, { a: '1' })
  await service('rollback -d web')
  t.deepEqual(spec().Labels, { a: '2' }, 'a second rollback should undo the first')
  t.regex(
    await expectFailure('update -d --rollback --label-add a=3 web'),
    /other flags may not be combined with --rollback: --label-add/,
  )
  t.deepEqual(spec().Labels, { a: '2' })
})

test('network prune accepts -f for --force, as Docker does', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  t.is((await skein(fixture, 'network', 'create', 'idle')).exitCode, 0)
  const pruned = await skein(fixture, 'network', 'prune', '-f')
  t.is(pruned.out, 'idle\n', pruned.err)
})
