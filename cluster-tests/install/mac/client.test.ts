/**
 * Builds the last commit on an imitation of macOS with the oldest supported Node, installs it outside
 * the checkout, and uses it against a real daemon. It needs the npm registry, so it is a
 * suite of its own instead of being in `on-demand/`, whose tests have no outside network.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'ava'
import { ROOT, run, skeinOk, until } from '../../../scripts/daemon-process.ts'
import { firstMissing, testRequiring, testUnless } from '../../../src/base/testing/needs.ts'
import { packageVersion } from '../../../src/host/program-files.ts'
import { IMAGE, TestSwarm } from '../../harness/swarm.ts'
import { Mac } from './mac.ts'

const NEEDS = ['root', 'mounts', 'busybox'] as const
const macTest = testRequiring(...NEEDS).serial
const hasPrerequisites = firstMissing(...NEEDS) === undefined

const NODE_PACKAGE = `node-linux-${process.arch}`

const swarm = new TestSwarm(1, 244)
const node = swarm.node(0)
const tools = join(swarm.directory, 'tools/node_modules')
const oldestNode = join(tools, NODE_PACKAGE, 'bin/node')
const mac = new Mac(
  join(swarm.directory, 'mac'),
  {
    SKEIN_HOST: `unix://${node.socket}`,
    // npm installs esbuild's binary for macOS, which cannot run here.
    ESBUILD_BINARY_PATH: join(ROOT, `node_modules/@esbuild/linux-${process.arch}/bin/esbuild`),
    npm_config_cache: execFileSync('npm', ['config', 'get', 'cache'], { encoding: 'utf8' }).trim(),
    npm_config_prefer_offline: 'true',
  },
  oldestNode,
)

async function sh(script: string): Promise<string> {
  const { code, stdout, stderr } = await mac.sh(script)
  if (code !== 0) throw new Error(`${script}\nexited with ${code}:\n${stdout}${stderr}`)
  return stdout.trim()
}

function save(files: Readonly<Record<string, string>>): void {
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(mac.home, name)), { recursive: true })
    writeFileSync(join(mac.home, name), text, { mode: 0o755 })
  }
}

test.before(async () => {
  if (!hasPrerequisites) return
  const options = ['--ignore-scripts', '--prefer-offline', '--prefix', dirname(tools)]
  const { code, stderr } = await run('npm', [
    'install',
    ...options,
    `${NODE_PACKAGE}@26.0.0`,
    'npm@11',
  ])
  if (code !== 0) throw new Error(stderr)
  mkdirSync(mac.bin, { recursive: true })
  symlinkSync(join(tools, 'npm/bin/npm-cli.js'), join(mac.bin, 'npm'))
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  // The prefix makes npm put `skein` on the Mac's PATH.
  await sh(`git clone -q ${ROOT} clone; cd clone; npm run package
    npm install --global --prefix ${mac.directory} ./skein-*.tgz`)
})
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

macTest('the package and the checkout run on macOS', async (t) => {
  for (const program of ['skein', 'clone/skein']) {
    t.is(await sh(`${program} version --format '{{.Client.Os}} {{.Server.Os}}'`), 'darwin linux')
  }
})

macTest('npm installs the client from a git URL', async (t) => {
  await sh('npm install --global --prefix ~/git --allow-git=all "git+file://$HOME/clone"')
  t.is(await sh("git/bin/skein node ls --format '{{.ManagerStatus}}'"), 'Leader')
})

macTest('on Linux, a package that was built on macOS is a client but not a daemon', async (t) => {
  const program = join(mac.bin, 'skein')
  const version = await run(program, ['--version'])
  t.is(version.stdout, `Skein version ${packageVersion()}\n`)
  const flags = ['--data-dir', join(swarm.directory, 'refused'), '--listen-addr', node.host]
  const { code, stderr } = await run(program, ['daemon', ...flags])
  t.is(code, 1)
  t.regex(stderr, /^skein: this package was not built on Linux/)
})

macTest('on Windows, a failed build and npm’s platform check mention WSL', async (t) => {
  // npm itself cannot run here if Node reports Windows.
  const checks = join(tools, 'npm/node_modules/npm-install-checks')
  save({
    'windows.cjs': "Object.defineProperty(process, 'platform', { value: 'win32' })",
    'check.cjs': `require('${checks}').checkPlatform(require('./clone/package.json'))`,
  })
  for (const script of ['clone/scripts/wsl-hint.cjs', 'check.cjs']) {
    const { code, stderr } = await mac.sh(`node --require ./windows.cjs ${script}`)
    t.is(code, 1)
    t.regex(stderr, /wsl --install/)
  }
})

macTest('images, volumes and secrets are read from and written to local files', async (t) => {
  save({ word: 'ahoy' })
  const output = await sh(`skein image save -o image.tar ${IMAGE}; skein image load -i image.tar
    skein secret create word word; skein config create word - <word
    skein run -d --name box -v data:/data ${IMAGE}; skein cp word box:/data/
    skein volume backup --output data.tar data; skein volume create restored
    skein volume restore --input data.tar restored
    skein run --rm -v restored:/data ${IMAGE} cat /data/word`)
  t.regex(output, /\nahoy$/)
  t.is(await skeinOk(node, 'secret', 'ls', '--format', '{{.Name}}'), 'word')
})

testRequiring(...NEEDS, 'buildah').serial('a project is built and deployed', async (t) => {
  save({
    'shop/Dockerfile': `FROM ${IMAGE}\nCOPY built /built\n`,
    'shop/built': 'built ',
    'shop/site/page': 'mounted',
    'shop/compose.yaml': "services: {web: {build: ., volumes: ['./site:/site:ro']}}",
  })
  await sh('cd shop; skein deploy')
  t.is(await sh('skein exec shop_web.1 cat /built /site/page'), 'built mounted')
})

macTest('an image is signed, and a bundle is created and applied', async (t) => {
  save({ 'stack.yml': `services: {web: {image: '${IMAGE}'}}` })
  await sh(`export SKEIN_TRUST_PASSPHRASE=secret; skein trust init; skein trust sign ${IMAGE}
    skein trust verify ${IMAGE}
    skein bundle create -c stack.yml -o site.skein; skein bundle apply site.skein`)
  t.is(await sh("skein service ls --filter name=site_web --format '{{.Replicas}}'"), '1/1')
})

macTest('the dashboard is served, and names are completed', async (t) => {
  const server = mac.sh('echo $$ >ui.pid; exec skein ui >ui.link')
  const read = (name: string): string => readFileSync(join(mac.home, name), 'utf8').trim()
  const link = await until('the link', async () => read('ui.link') || undefined)
  const page = await (await fetch(new URL('/', link))).text()
  process.kill(Number(read('ui.pid')), 'SIGTERM')
  t.like(await server, { code: 0 })
  t.regex(page, /\/assets\/main-/)
  t.is(await sh('skein __complete -- secret inspect wo'), 'word')
})

const hasNtfs = spawnSync('lowntfs-3g', ['--version']).status === 0
const NO_NTFS = { need: 'ntfs-3g', reason: 'it is not installed' }

testUnless(firstMissing(...NEEDS) ?? (hasNtfs ? undefined : NO_NTFS)).serial(
  'cp does not replace one file with another on a file system that ignores case',
  async (t) => {
    const [image, disk] = [join(swarm.directory, 'ntfs'), join(mac.home, 'disk')]
    mkdirSync(disk)
    execFileSync('truncate', ['--size=8M', image])
    execFileSync('mkntfs', ['--force', '--fast', image], { stdio: 'ignore' })
    execFileSync('lowntfs-3g', ['-o', 'ignore_case', image, disk])
    t.teardown(() => void execFileSync('umount', [disk]))
    await sh("skein exec box sh -c 'mkdir /src; echo 1 >/src/README; echo 2 >/src/readme'")
    const { code, stderr } = await mac.sh('skein cp box:/src disk')
    t.is(code, 1)
    t.regex(stderr, /^cannot copy both "README" and "readme"/)
    t.is(readFileSync(join(disk, 'src/README'), 'utf8'), '1\n')
    // Where case matters, both are copied, also over an earlier copy.
    await sh('skein cp box:/src .; skein cp box:/src .')
    t.deepEqual(readdirSync(join(mac.home, 'src')), ['README', 'readme'])
  },
)
