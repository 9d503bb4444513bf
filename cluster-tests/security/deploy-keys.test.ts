/**
 * Runs a CI job with a deploy key against real nodes. It covers what the simulated swarm of
 * `deploy-keys.integration.test.ts` lacks: volumes on disks, builds, logs and the audit log.
 */
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import test from 'ava'
import { SKEIN, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { STACK_LABEL } from '../../src/store/specs/spec.ts'
import { loadBase, sourceFolder, type Files } from '../builds/fixture.ts'
import { TestSwarm } from '../harness/swarm.ts'

const missing = firstMissing('root', 'namespaces', 'overlays', 'busybox', 'buildah')
const { serial } = testUnless(missing)

const swarm = new TestSwarm(2, 142)
const [manager, worker] = [swarm.node(0), swarm.node(1)]
let key = ''
let folder = ''

const PROJECT = {
  'compose.yaml': `
name: shop
services:
  migrate:
    image: base:1
    command: [sh, -c, "cat /schema"]
    volumes: ["./schema:/schema:ro"]
  web:
    build: web
    command: [sh, -c, "cat /version /data/seed; ls /data; exec sleep 1000"]
    volumes: ["./data:/data", "cache:/cache"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}}
volumes: {cache: {}}`,
  schema: 'schema 1\n',
  'data/seed': 'seed 1\n',
  // This is too large for secrets, so the client uploads it.
  'data/large': randomBytes(17 * 1024 ** 2),
  'web/Dockerfile': 'FROM base:1\nCOPY version /version',
  'web/version': 'version 1\n',
}

async function ci(...args: string[]): Promise<{ code: number; output: string }> {
  const { code, stdout, stderr } = await run(SKEIN, args, { env: { SKEIN_KEY: key } })
  return { code, output: stdout + stderr }
}

function deploy(files: Files = {}, ...flags: string[]): ReturnType<typeof ci> {
  sourceFolder(manager, files, folder)
  return ci('deploy', '--builder=node', '-f', join(folder, 'compose.yaml'), ...flags)
}

async function succeeds(command: ReturnType<typeof ci>): Promise<void> {
  const { code, output } = await command
  if (code !== 0) throw new Error(output)
}

const allow = (grant: string) => skeinOk(manager, 'key', 'update', 'ci', '--allow', grant)

const untilLogged = (pattern: RegExp) =>
  until(`${pattern} in the logs`, async () => pattern.test((await ci('logs', 'shop_web')).output))

test.before(async () => {
  if (missing !== undefined) return
  await swarm.start()
  await swarm.form(1)
  await loadBase(manager, 'base:1', 'bank-api:1')
  key = await skeinOk(manager, 'key', 'create', 'ci', '--stack', 'shop')
  folder = sourceFolder(manager, PROJECT)
})

test.after.always(() => swarm[Symbol.asyncDispose]())

serial('a CI job deploys, updates and rolls back its stack once it has the grants', async (t) => {
  t.regex((await deploy()).output, /skein key update ci --allow image=base$/m)
  await allow('image=base')
  t.regex((await deploy()).output, /may not build on a node[^]*--allow node-builds$/m)
  await allow('node-builds')
  await succeeds(deploy())
  await untilLogged(/version 1[^]*seed 1[^]*large/)
  t.regex((await ci('stack', 'logs', 'shop')).output, /schema 1/)

  const files = { 'web/version': 'version 2\n', 'data/seed': 'seed 2\n' }
  await succeeds(deploy(files, '--send', join(folder, 'data/seed')))
  await untilLogged(/version 2[^]*seed 2/)
  await succeeds(ci('stack', 'rollback', 'shop'))
  await untilLogged(/version 1\n.*seed 2/)
  t.regex(await skeinOk(manager, 'audit'), /key:ci .* deploy +service shop_web created/)
})

serial("a key is refused other volumes, other images and the swarm's commands", async (t) => {
  // No service uses this volume, so only the worker knows it.
  await skeinOk(worker, 'volume', 'create', 'shop_old')
  const binding = ['type=none', 'o=bind', `device=${folder}`].map((option) => `--opt=${option}`)
  await skeinOk(worker, 'volume', 'create', `--label=${STACK_LABEL}=shop`, ...binding, 'shop_bound')
  const service = (text: string, rest = '') => ({
    'compose.yaml': `name: shop\nservices: {x: ${text}}\n${rest}`,
  })
  const volume = (name: string) =>
    service(`{image: "base:1", volumes: ["${name}:/x"]}`, `volumes: {${name}: {}}`)
  const refusals: [Files, RegExp][] = [
    [volume('old'), /new volume shop_old \(it exists on .*, outside the key's stacks\)/],
    [volume('bound'), /new volume shop_bound \(it exists on .* with driver options\)/],
    [service('{image: "base:1", privileged: true}'), /privileged mode is not allowed/],
    [service('{image: "base:2", build: web}'), /may not store images as base/],
    [
      { ...service('{build: web}'), 'web/Dockerfile': 'FROM bank-api:1' },
      /the image bank-api is not allowed/,
    ],
  ]
  for (const [files, refusal] of refusals) {
    const { code, output } = await deploy(files)
    t.regex(output, refusal)
    t.is(code, 1)
  }
  const commands = ['exec shop_web ls', 'stack rm shop', 'swarm join-token manager', 'key ls']
  for (const command of commands) {
    const { code, output } = await ci(...command.split(' '))
    t.regex(output, /key ci/, command)
    t.not(code, 0)
  }
  await until('the refusal in the audit log', async () =>
    /key:ci .*shop_x.*deploy-key/.test(await skeinOk(manager, 'audit')),
  )
})
