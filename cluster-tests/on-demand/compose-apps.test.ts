/**
 * Deploys the Compose projects in `testdata/apps/` from a laptop to two nodes, each with one
 * `skein deploy`. The nodes cannot see the laptop's files, and only the worker has the devices.
 */
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { ROOT, SKEIN, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { writeStandInGpu } from '../../src/runtime/testing/stand-in-gpu.ts'
import { appImages, canMakeAppImages } from '../harness/app-images.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { installFakeSsh } from '../harness/ssh.ts'

const SUBNET = '198.51.100'
const TIMEOUT_MS = 800_000

/** Gives a node its own /srv and /dev/shm, and hides the laptop's directory from it. */
const PRIVATE_MOUNTS = 'for path in "$0" /srv /dev/shm; do mount -t tmpfs node "$path"; done'
const DEVICES = `mknod -m 660 /dev/shm/radio c 1 3; chgrp 20 /dev/shm/radio
  mkdir -p /dev/shm/usb/001; mknod /dev/shm/usb/001/002 c 1 5`

/** A shell command for the laptop, and what it must print. */
type Probe = readonly [command: string, answer: RegExp]

interface App {
  readonly probe: Probe
  /** A local file to replace, and the answer after the next deployment. */
  readonly edit?: readonly [file: string, text: string, answer: RegExp]
}

const APPS: Readonly<Record<string, App>> = {
  'home-automation': {
    probe: [
      `get $NODE:8124; get ${SUBNET}.1:8123/automations.txt || get ${SUBNET}.2:8123/automations.txt`,
      /^{{ value_json.temperature }}\nlights: at sunset$/m,
    ],
    edit: ['config/automations.txt', 'must not overwrite the volume', /lights: at sunset/],
  },
  'video-recorder': { probe: ['get $NODE:8971', /size=131072k[^]*^002$/m] },
  'dns-filter': {
    probe: ['busybox nslookup -type=a ads.example $NODE', /Address: 0\.0\.0\.0/],
    edit: ['lists/ads.conf', 'address=/ads.example/127.0.0.9\n', /Address: 127\.0\.0\.9/],
  },
  'mqtt-gateway': { probe: ['get $NODE:1880', /^cellar 11\.5$/m] },
  'file-server': { probe: ['get $NODE:8080/checksums', /^[0-9a-f]{64} {2}manual\.txt$/m] },
  'photo-library': {
    probe: ['get $NODE:2283/cgi-bin/albums', /^Harbour\nPONG\n$/],
    edit: ['migrations/1.sql', "insert into albums values ('Hills');", /^Harbour\nHills\nPONG\n$/],
  },
  'password-vault': {
    probe: ['get $NODE:8443', /NoNewPrivs:\s+1\nfirst token/],
    edit: ['token.txt', 'second token\n', /second token/],
  },
  'log-collector': {
    probe: [
      'echo "<14>pump: sent to $NODE" >/dev/udp/$NODE/514; get $NODE:8514 | grep "to $NODE"',
      /^198\.51\.100\.3 sent/m,
    ],
  },
  'host-monitor': { probe: ['get $NODE:9100/metrics', /^node_load1 \d/m] },
  kiosk: { probe: ['get $NODE:8090', /^kiosk in the lobby, release 3$/m] },
}

const missing = canMakeAppImages()
  ? firstMissing('root', 'namespaces', 'nftables', 'overlays', 'busybox', 'buildah')
  : { need: 'debootstrap', reason: 'debootstrap is not installed' }
const appTest = testUnless(missing).serial

const resources = new AsyncDisposableStack()
let site: ReturnType<typeof startSite> | undefined
test.after.always(() => resources.disposeAsync())

async function succeed(program: string, args: readonly string[], env = {}): Promise<string> {
  const { code, stdout, stderr } = await run(program, args, { env, timeoutMs: TIMEOUT_MS })
  if (code !== 0) throw new Error(`${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
  return stdout + stderr
}

async function startSite() {
  const images = appImages()
  const directory = mkdtempSync(join(tmpdir(), 'skein-apps-'))
  resources.defer(() => rmSync(directory, { recursive: true }))
  const [laptop, cdi, bin] = [
    join(directory, 'laptop'),
    join(directory, 'cdi'),
    join(directory, 'bin'),
  ]
  cpSync(join(ROOT, 'cluster-tests/testdata/apps'), laptop, { recursive: true })
  mkdirSync(cdi)
  writeStandInGpu(cdi)
  const hosts = resources.use(new TestHosts('apps', SUBNET, 3))
  const inside = (index: number) => TestHosts.inside(hosts.names[index] ?? '')
  const wrapper = (index: number, setUp: string) => [
    ...inside(index),
    ...['unshare', '--mount', 'sh', '-ec', `${PRIVATE_MOUNTS}; ${setUp}; exec "$@"`, laptop],
  ]
  const swarm = resources.use(
    new HostSwarm(hosts, 2, [
      { wrapper: wrapper(0, 'true'), program: { command: [SKEIN], flags: [] } },
      {
        wrapper: wrapper(1, DEVICES),
        program: { command: [SKEIN], flags: ['--cdi-spec-dir', cdi] },
      },
    ]),
  )
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  await swarm.loadImage()
  const manager = swarm.node(0)
  await succeed(SKEIN, ['-H', `unix://${manager.socket}`, 'image', 'load', '--input', images])
  installFakeSsh(bin, manager)
  const env = {
    PATH: `${bin}:${process.env['PATH'] ?? ''}`,
    SKEIN_HOST: `ssh://root@${SUBNET}.1`,
    RADIO_DEVICE: '/dev/shm/radio',
    USB_BUS: '/dev/shm/usb',
  }
  const get = 'get() { curl --noproxy "*" -fs -m 10 "$1"; }'
  const shell = (app: string, command: string): Promise<string> =>
    succeed('env', ['-C', join(laptop, app), ...inside(2), 'bash', '-c', `${get}; ${command}`], env)
  return { manager, laptop, shell }
}

for (const [app, { probe, edit }] of Object.entries(APPS)) {
  appTest(`${app} answers after one skein deploy`, async (t) => {
    const { manager, laptop, shell } = await (site ??= startSite())
    const untilAnswer = async (answer: RegExp): Promise<void> => {
      for (const node of [`${SUBNET}.1`, `${SUBNET}.2`]) {
        const isAnswering = async (): Promise<boolean> => {
          const text = await shell(app, `NODE=${node}; ${probe[0]}`)
          if (!answer.test(text)) throw new Error(`the answer is: ${text}`)
          return true
        }
        await until(`${app} to answer on ${node}`, isAnswering, 30_000)
      }
    }
    const output = await shell(app, 'skein deploy')
    t.log(output)
    await untilAnswer(probe[1])

    const stack = /^Deploying (\S+)/.exec(output)?.[1] ?? ''
    const tasks = await skeinOk(manager, 'stack', 'ps', '--quiet', stack)
    t.regex(await shell(app, 'skein deploy'), /^No changes\.$/m)
    t.is(await skeinOk(manager, 'stack', 'ps', '--quiet', stack), tasks)

    if (edit === undefined) return
    writeFileSync(join(laptop, app, edit[0]), edit[1])
    t.log(await shell(app, 'skein deploy'))
    await untilAnswer(edit[2])
  })
}
