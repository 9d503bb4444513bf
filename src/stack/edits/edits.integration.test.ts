/** Describes stacks and deploys their edited definitions, with an API server and the real loader. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { parse, stringify } from 'yaml'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { StackDefinitionJson } from '../../api/stacks/stack-json.ts'
import { send } from '../../api/testing/client.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { manager, runInProcess } from '../../cli/testing/skein.ts'
import { LazyStacks } from '../lazy-stacks.ts'

/** Every hidden value in this file. */
const SECRET = 'hunter2'

const SHOP = `services:
  web:
    image: web:1
    entrypoint: [sh, -c]
    command: ['echo $$HOME "$\${A}"']
    environment: {PASSWORD: ${SECRET}, TOKEN: ${SECRET}}
    ports: ['127.0.0.1:8080:80', {target: 53, published: 8053, protocol: udp, mode: host}]
    networks: {front: {aliases: [www]}, default: {}}
    volumes:
      - data:/data
      - share:/share:ro
      - slot:/slot
      - /etc/hosts:/hosts:ro
      - {type: tmpfs, target: /tmp, tmpfs: {size: 1M}}
    secrets: [{source: key, target: key.pem, uid: '7', mode: 0400}]
    configs: [site]
    labels: {price: $$5}
    healthcheck: {test: 'true', interval: 90s, retries: 2}
    ulimits: {nofile: {soft: 10, hard: 20}}
    extra_hosts: ['nas:10.0.0.9']
    cap_add: [NET_ADMIN]
    init: true
    stop_grace_period: 1500ms
    deploy:
      replicas: 2
      labels: {skein.download-first: 'on'}
      resources: {limits: {cpus: '0.25', memory: 64M}, reservations: {memory: 1000001}}
      placement: {constraints: [node.role==manager], preferences: [{spread: node.labels.zone}]}
      restart_policy: {condition: on-failure, delay: 2s}
      update_config: {parallelism: 2, order: start-first}
  migrate:
    image: web:1
    deploy: {mode: replicated-job}
  nightly:
    image: web:1
    deploy: {labels: {skein.schedule: '0 3 * * *'}}
networks: {front: {}}
volumes:
  data: {labels: {a: b}}
  slot: {name: 'slot-{{.Task.Slot}}'}
  share: {driver_opts: {type: cifs, device: //nas/a, o: 'username=ann,password=${SECRET}'}}
secrets: {key: {content: ${SECRET}}}
configs: {site: {content: hello}}
`

async function setUp(t: ExecutionContext, Content?: string) {
  const stacks = new LazyStacks({ clock: systemClock, log: silentLogger })
  const fixture = await manager({
    stacks,
    callers: { identify: () => ({ user: 'ann', access: 'change' }) },
  })
  t.teardown(async () => {
    await fixture.close()
    await stacks[Symbol.asyncDispose]()
  })
  fixture.images.add('web:2')
  const call = (method: string, path: string, body?: unknown) =>
    send(fixture.socketPath, { method, path, body })
  const post = async (body: object): Promise<string> =>
    (await call('POST', '/skein/stacks/shop/deploy', body)).text
  const deploy = async (body: object): Promise<string> => {
    const text = await post(body)
    t.regex(text, /"done":true/)
    return text
  }
  if (Content !== undefined) await deploy({ Content })
  return {
    post,
    deploy,
    skein: async (line: string) => {
      const result = await runInProcess(line.split(' '), {
        SKEIN_HOST: `unix://${fixture.socketPath}`,
      })
      t.is(result.exitCode, 0, result.err)
    },
    describe: async () => {
      const definition = (
        await call('GET', '/skein/stacks/shop/definition')
      ).json() as StackDefinitionJson
      return { ...definition, Base: stringify(JSON.parse(definition.Content)) }
    },
    services: async () => {
      const list = (await call('GET', '/services')).json() as ServiceJson[]
      return Object.fromEntries(list.map(({ Spec, Version }) => [Spec.Name, { Spec, Version }]))
    },
    networkNames: () => fixture.swarm.store.list('networks').map(({ spec }) => spec.Name),
  }
}

test('a definition has no secrets, and describes everything else that its file had', async (t) => {
  const { describe, services, deploy, post } = await setUp(t, SHOP)
  const { Base, Omitted } = await describe()
  t.false(Base.includes(SECRET))
  t.deepEqual(Omitted, [])
  const before = await services()
  t.regex(await post({ Content: Base }), /required variable UNCHANGED is missing/)
  await deploy({ Content: Base, Variables: { UNCHANGED: SECRET } })
  for (const [name, { Spec }] of Object.entries(await services()))
    t.deepEqual(Spec, before[name]?.Spec)
})

test('only the edits reach the services, even if they have changed meanwhile', async (t) => {
  const { describe, services, deploy, skein, post } = await setUp(t, SHOP)
  await skein('service update -d --env-add ODD=a$b${c} --force shop_web')
  const { Base } = await describe()
  await skein('service update -d --replicas 3 --env-add LATE=1 shop_web')
  const before = await services()
  t.notRegex(await deploy({ Base, Content: Base, Prune: true }), /Updating|Creating|Removing/)
  t.deepEqual(await services(), before)

  const file = parse(Base)
  const { web } = file.services
  web.image = 'web:2'
  web.environment.NEW = '$${x}'
  delete web.environment.TOKEN
  web.volumes.shift()
  web.ports[1] = '127.0.0.1:8081:80'
  await deploy({ Base, Content: stringify(file) })
  const { shop_web: after, ...others } = await services()
  t.deepEqual(others, {
    shop_migrate: before['shop_migrate'],
    shop_nightly: before['shop_nightly'],
  })
  const expected = JSON.parse(JSON.stringify(before['shop_web']?.Spec))
  const container = expected.TaskTemplate.ContainerSpec
  container.Image = after?.Spec.TaskTemplate.ContainerSpec.Image
  t.regex(container.Image, /^web:2@sha256:/)
  container.Env = [
    ...container.Env.filter((item: string) => !item.startsWith('TOKEN=')),
    'NEW=${x}',
  ]
  container.Mounts.shift()
  expected.EndpointSpec.Ports[1].PublishedPort = 8081
  Object.assign(expected.Labels, {
    'com.docker.stack.image': 'web:2',
    'skein.publish': '127.0.0.1:8081:80',
  })
  t.deepEqual(after?.Spec, expected)

  const renamed = Base.replace('PASSWORD:', 'PASS:')
  t.regex(await post({ Base, Content: renamed }), /the variable PASS is new or has been edited/)
  const otherUser = Base.replace('username=ann', 'username=bob')
  t.regex(
    await post({ Base, Content: otherUser }),
    /of the volume at \/share is new or has been edited/,
  )
})

test('what a stack file cannot express is named, and survives an edit', async (t) => {
  const { describe, services, deploy, skein, post, networkNames } = await setUp(t)
  const create = 'service create -d --label com.docker.stack.namespace=shop'
  await skein(
    `${create} --name shop_job --mode replicated-job --replicas 5 --max-concurrent 2 web:1`,
  )
  await skein(`${create} --name stray web:1`)
  const { Base, Omitted } = await describe()
  t.deepEqual(Omitted, [
    { Service: 'shop_job', Settings: ['its number of tasks'] },
    {
      Service: 'stray',
      Settings: ['the whole service, because a stack file cannot have its name'],
    },
  ])
  const before = await services()
  await deploy({ Base, Content: Base.replace('web:1', 'web:2'), Prune: true })
  const after = await services()
  t.deepEqual(after['stray'], before['stray'])
  t.deepEqual(after['shop_job']?.Spec.Mode, {
    ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 5 },
  })
  t.false(networkNames().includes('shop_default'))
  await skein('service rm shop_job')
  t.regex(await post({ Base, Content: Base }), /services\.job: this service has been removed/)
})

test('half of a surrogate pair in a posted stack is bad input', async (t) => {
  const { post } = await setUp(t)
  const Content =
    'services: {a: {image: web:1}}\nnetworks: {default: {external: true, name: "\\ud800"}}'
  t.regex(await post({ Content }), /stack\.yml: a value contains half of a surrogate pair/)
})
