/** Creates bundles on a daemon that is not in a swarm, and applies them to another one. */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import ava from 'ava'
import type { ExecutionContext } from 'ava'
import { api, until, type Daemon } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { encodeHead, openBundle } from '../../src/features/bundles/manifest.ts'
import { BundleWriter } from '../../src/features/bundles/file/bundle-writer.ts'
import { manager, runInProcess } from '../../src/cli/testing/skein.ts'
import { TestSwarm } from '../harness/swarm.ts'
import type { ServiceJson } from '../../src/api/services/service-json.ts'
import type { SecretOrConfigJson } from '../../src/api/secrets/secret-json.ts'
import type { StackHistoryJson } from '../../src/api/stacks/deployment-json.ts'
import { hasEnded } from '../../src/stack/recorded-deployment.ts'

const test = ava.serial

const swarm = new TestSwarm(2, 194)
const [site, laptop] = [swarm.node(0), swarm.node(1)]
const path = (name: string): string => join(swarm.directory, name)

/** Keys are managed against this swarm, which knows nothing of the bundles until then. */
const office = await manager()

const STACK = `
services:
  web:
    image: web:latest
    deploy: { replicas: 0 }
    environment: { SITE: '\${SITE}' }
    configs: [page]
    secrets: [token]
  setup:
    image: web:latest
    command: [sleep, '0']
    deploy: { mode: replicated-job }
configs:
  page: { file: ./page.txt }
secrets:
  token: { environment: TOKEN }
`

/** Runs a command in this process, in which `@name` is a file. */
async function attempt(daemon: Pick<Daemon, 'socket'>, line: string) {
  const words = line
    .split(' ')
    .map((word) => word.replace(/^@(.*)/, (_, name: string) => path(name)))
  const environment = { HOME: swarm.directory, SKEIN_TRUST_DIR: path('trust') }
  const result = await runInProcess(words, {
    ...environment,
    SKEIN_HOST: `unix://${daemon.socket}`,
  })
  return { ...result, text: result.err + result.out }
}

async function succeed(daemon: Pick<Daemon, 'socket'>, line: string): Promise<string> {
  const { exitCode, text } = await attempt(daemon, line)
  if (exitCode !== 0) throw new Error(`${line}: exit ${exitCode}: ${text}`)
  return text
}

const trust = (line: string): Promise<string> =>
  succeed({ socket: office.socketPath }, `trust ${line}`)
const create = (line: string): Promise<string> =>
  succeed(laptop, `bundle create -c @stack.yml -o ${line}`)

/** A detached command returns early if it has to wait for the previous deployment or its job. */
async function untilDeployed(): Promise<void> {
  for (const stack of ['shop', 'kiosk']) {
    await until(`the deployments of ${stack} to end`, async () => {
      const history = await api(site.socket, 'GET', `/skein/stacks/${stack}/deployments`)
      return (history as StackHistoryJson).Deployments.every(hasEnded)
    })
  }
}

async function apply(line: string): Promise<string> {
  const text = await succeed(site, `bundle apply -d -e SITE=north ${line}`)
  await untilDeployed()
  return text
}

async function createVersion(version: number, options: string): Promise<void> {
  writeFileSync(path('page.txt'), `page ${version}`)
  const content = `version ${version}`
  await makeDemoImage({ output: path('web.tar'), tag: 'web:latest', content: Buffer.from(content) })
  await succeed(laptop, 'image load --input @web.tar')
  await create(`@${version}.skein ${options}`)
}

/** Everything that a refused or repeated command must leave alone. */
async function state(): Promise<unknown> {
  const routes = ['/skein/audit', '/skein/trust', '/skein/bundles', '/secrets', '/configs']
  const images = (await api(site.socket, 'GET', '/images/json')) as {
    Id: string
    RepoTags: string[]
  }[]
  const objects = await Promise.all(routes.map((route) => api(site.socket, 'GET', route)))
  return [objects, images.map(({ Id, RepoTags }) => [Id, RepoTags])]
}

async function assertRefused(
  t: ExecutionContext,
  line: string,
  ...reasons: RegExp[]
): Promise<void> {
  const before = await state()
  const { exitCode, err } = await attempt(site, `bundle apply -d ${line}`)
  t.is(exitCode, 1, err)
  for (const reason of reasons) t.regex(err, reason)
  t.deepEqual(await state(), before)
}

/** Returns the content of the config that the service uses. */
async function page(): Promise<string> {
  const { Spec } = (await api(site.socket, 'GET', '/services/shop_web')) as ServiceJson
  const id = Spec.TaskTemplate.ContainerSpec.Configs?.[0]?.ConfigID ?? ''
  const config = (await api(site.socket, 'GET', `/configs/${id}`)) as SecretOrConfigJson
  return atob(config.Spec.Data ?? '')
}

ava.before(async () => {
  await swarm.start()
  await succeed(site, 'swarm init')
  await trust('init')
  cpSync(path('trust/root.json'), path('root.json'))
  writeFileSync(path('stack.yml'), STACK)
  await createVersion(1, '--name shop')
  await createVersion(2, '--since @1.skein')
})

ava.after.always(async () => {
  await office.close()
  await swarm[Symbol.asyncDispose]()
})

test('inspect works without a daemon, and says whether it verified the signature', async (t) => {
  const inspect = (line: string) => attempt({ socket: '/nonexistent' }, `bundle inspect ${line}`)
  t.like(JSON.parse((await inspect('@2.skein --json')).out), {
    Name: 'shop',
    Base: { Name: 'shop' },
    Signature: { Verified: true },
    Variables: [{ Name: 'SITE', Required: true }],
    Secrets: [{ Name: 'shop_token', Variables: ['TOKEN'] }],
  })
  t.regex((await inspect('@1.skein --trust-dir @none')).out, /NOT verified/)
})

test('a fresh site trusts only the root that it is given', async (t) => {
  await assertRefused(t, '@1.skein', /add: --root root.json/)
  const other = await manager()
  t.teardown(() => other.close())
  await succeed({ socket: other.socketPath }, 'trust init --trust-dir @other')
  await assertRefused(
    t,
    '@1.skein --root @other/root.json',
    /not signed with a key that the given root trusts/,
  )
  t.is((await attempt(site, 'bundle inspect @1.skein --root @other/root.json')).exitCode, 1)
})

test('everything that is missing is reported together', async (t) => {
  const reasons = [
    /variable SITE is not set/,
    /secret shop_token is missing/,
    /shop version \d.*\nNothing/s,
  ]
  await assertRefused(t, '@2.skein --root @root.json', ...reasons)
})

test('a truncated or changed bundle is refused', async (t) => {
  const options = '--root @root.json -e SITE=north -e TOKEN=first'
  const bytes = readFileSync(path('1.skein'))
  writeFileSync(path('bad.skein'), bytes.subarray(0, bytes.length / 2))
  await assertRefused(
    t,
    `@bad.skein ${options}`,
    /^skein: [^:]*bad.skein: the file is truncated: [^:]*$/,
  )
  writeFileSync(path('bad.skein'), bytes.with(bytes.length >> 1, ~(bytes[bytes.length >> 1] ?? 0)))
  await assertRefused(t, `@bad.skein ${options}`, /damaged/)

  const { text, repository } = await openBundle(path('1.skein'))
  const forged = text.replace(/"expiresAt":"2/, '"expiresAt":"3')
  await using writer = await BundleWriter.create(path('forged.skein'), {})
  await writer.finish(encodeHead(forged, repository.files))
  await assertRefused(t, `@forged.skein ${options}`, /does not match its signature/)
})

test('a site that requires signatures accepts the images, and a second apply changes nothing', async (t) => {
  writeFileSync(path('policy.yml'), 'admission:\n  signatures: enforce\n')
  await succeed(site, 'policy apply @policy.yml')
  writeFileSync(path('all.env'), 'REGION=north\nSITE=none\n')
  writeFileSync(path('site.env'), '\uFEFFexport SITE = "$REGION"\r\nTOKEN=first # a comment\r\n')
  const line = 'bundle apply @1.skein --root @root.json --env-file @all.env --env-file @site.env'
  const empty = await state()
  t.is((await attempt(site, `${line} --dry-run`)).exitCode, 10)
  t.deepEqual(await state(), empty)
  t.regex(await succeed(site, `${line} -d`), /Create service shop_web.*Creating service shop_web/s)
  await untilDeployed()
  t.is((await swarm.tasks(site))[0]?.Status.State, 'complete')
  const { Spec } = (await api(site.socket, 'GET', '/services/shop_web')) as ServiceJson
  t.deepEqual(Spec.TaskTemplate.ContainerSpec.Env, ['SITE=north'])

  const applied = await state()
  t.regex(await succeed(site, `${line} -d`), /is already applied. No changes/)
  await succeed(site, `${line} --dry-run`)
  t.deepEqual(await state(), applied)
})

test('an update is accepted after the site has learnt of its successor, and keeps the secret', async (t) => {
  await createVersion(3, '--name shop')
  writeFileSync(path('kiosk.yml'), 'services: { web: { image: web, deploy: { replicas: 0 } } }')
  await succeed(laptop, 'bundle create -c @kiosk.yml -o @kiosk.skein --split 300k')
  await apply('@kiosk.skein.002')
  t.regex(
    await apply('@2.skein'),
    /shop_token keeps its current value.*Update config shop_page\n.*Updating config shop_page/s,
  )
  t.is(await page(), 'page 2')
})

test('a new value rotates a secret, but an old one does not undo that', async (t) => {
  t.regex(await apply('@2.skein -e TOKEN=second'), /Updating secret shop_token/)
  t.regex(await apply('@2.skein -e TOKEN=first'), /has been rotated since.*No changes/s)
})

test('an older bundle is applied only on purpose, and versions can be skipped', async (t) => {
  await assertRefused(t, '@1.skein -e SITE=north', /is older than version 3.*--allow-older/)
  await apply('@1.skein --allow-older')
  t.is(await page(), 'page 1')
  await apply('@3.skein')
  t.is(await page(), 'page 3')
  t.regex(await succeed(site, 'bundle ls'), /^shop +4 /m)
})

test('a stack that the policy refuses changes nothing, not even the audit log', async (t) => {
  writeFileSync(path('policy.yml'), 'admission:\n  signatures: enforce\n  privileged: enforce\n')
  await succeed(site, 'policy apply @policy.yml')
  writeFileSync(path('bad.yml'), 'services: { web: { image: web, privileged: true } }')
  await succeed(laptop, 'bundle create -c @bad.yml -o @bad.skein')
  await assertRefused(t, '@bad.skein', /bad.yml:1: services.web: rejected by the daemon/)
})

test('a bundle carries revocations and key rotations to the site', async (t) => {
  await create('@4.skein --name shop')
  cpSync(path('trust'), path('stolen'), { recursive: true })
  await trust('revoke bundles/shop')
  await trust('rotate')
  await succeed(laptop, 'bundle create -c @kiosk.yml -o @kiosk2.skein --since @kiosk.skein')
  await apply('@kiosk2.skein')
  await assertRefused(t, '@4.skein -e SITE=north', /was revoked/)
  await create('@5.skein --name shop --trust-dir @stolen')
  await assertRefused(
    t,
    '@5.skein -e SITE=north',
    /not signed with a key that this swarm's root trusts/,
  )
})

test("a bundle that lacks the site's own signatures is refused, until they are merged", async (t) => {
  cpSync(path('trust'), path('onsite'), { recursive: true })
  await succeed(site, `trust sign --trust-dir @onsite other:1@sha256:${'a'.repeat(64)}`)
  await create('@6.skein --name shop')
  await assertRefused(t, '@6.skein -e SITE=north', /lacks the swarm's changes \(other:1\).*--merge/)
  await succeed(site, 'trust export @export')
  await create('@6.skein --name shop --merge @export')
  t.regex(await apply('@6.skein'), /Update the trust repository/)
})

test('a bundle that stops at a gate is listed as incomplete, and can be applied again', async (t) => {
  const migrate = {
    image: 'web',
    command: ['sleep', '0'],
    deploy: { mode: 'replicated-job', placement: { constraints: ['node.labels.db==up'] } },
  }
  const depends_on = { migrate: { condition: 'service_completed_successfully' } }
  const app = { image: 'web', depends_on, deploy: { replicas: 0 } }
  writeFileSync(path('gated.yml'), JSON.stringify({ services: { migrate, app } }))
  await succeed(laptop, 'bundle create -c @gated.yml -o @gated.skein')
  const { text } = await attempt(site, 'bundle apply @gated.skein --timeout 1s')
  t.regex(text, /stopped before gated_app/)
  t.regex(await succeed(site, 'bundle ls'), /^gated +\d+ +Incomplete/m)
  const nodeId = (await succeed(site, 'node ls -q')).trim()
  await succeed(site, `node update --label-add db=up ${nodeId}`)
  t.regex(await succeed(site, 'bundle apply @gated.skein'), /Creating service gated_app/)
  t.notRegex(await succeed(site, 'bundle ls'), /Incomplete/)
})
