/** Sets up bare machines with stock kernels, no route out and no package repository. */
import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempDisposableSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { ROOT } from '../../../scripts/daemon-process.ts'
import { INSTALL, LAPTOP, NODES, readGuide } from '../../guides/guide.ts'
import { TestHosts } from '../../harness/hosts.ts'
import { busyboxImage } from '../../harness/program-images.ts'
import { StandInHub } from '../../harness/stand-in-hub.ts'
import { BALANCED, measure, untilServed } from '../balanced-service.ts'
import { ASSERT_BARE, installBareMachine, untilAnswering } from '../bare-machine.ts'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'

debianTest('the install guide takes three bare Debian 13 machines to a service', async (t) => {
  using home = mkdtempDisposableSync(join(tmpdir(), 'skein-laptop-'))
  const stick = join(home.path, 'stick')
  mkdirSync(stick)
  using hosts = new TestHosts('skt-O', '172.31.189', 2)
  await using hub = await StandInHub.start(hosts)
  hub.publishLayer('busybox:1.37', busyboxImage('1.37'))
  const onLaptop = async (line: string): Promise<string> => {
    const [program, ...args] = [...hub.settings(0).wrapper, 'sh', '-ec', line]
    const env = { PATH: process.env['PATH'], HOME: home.path, SSL_CERT_FILE: hub.certificate }
    return (await promisify(execFile)(program, args, { cwd: ROOT, env })).stdout
  }

  using network = await GuestNetwork.create()
  await using cleanup = new AsyncDisposableStack()
  const guests: DebianGuest[] = []
  for (const name of NODES) {
    const guest = cleanup.use(await DebianGuest.start(network, { kernel: 'stock', isBare: true }))
    await guest.run(`${ASSERT_BARE}; hostname ${name}; ln -s '/mnt/host${stick}' ~/stick`)
    guests.push(guest)
  }

  let token = ''
  const headings = ['Install by hand', 'Run without the internet']
  for (const step of headings.flatMap((heading) => readGuide(INSTALL, heading))) {
    if (step.type !== 'command') throw new Error('the guide has no files')
    const line = step.line.replace('TOKEN', token).replace('198.51.100.1', guests[0].address)
    const guest = guests[NODES.indexOf(step.machine)]
    const output = await (step.machine === LAPTOP ? onLaptop(line) : guest.run(line))
    t.log(`${Math.round(process.uptime())} s, ${step.machine}$ ${line}\n${output}`)
    token = /SWMTKN-\S+/.exec(output)?.[0] ?? token
  }
  t.log(`the executable has ${statSync(join(stick, 'skein')).size} bytes`)
  await guests[0].run('skein status --check')
  for (const guest of guests) {
    await untilServed(network, guest)
    t.deepEqual(await measure(network, guest), BALANCED, guest.name)
  }
})

debianTest('the same file installs a bare Debian 12 machine', async (t) => {
  using network = await GuestNetwork.create()
  const options = { kernel: 'stock', suite: 'bookworm', isBare: true } as const
  await using guest = await DebianGuest.start(network, options)
  await installBareMachine(t, guest)
  await guest.reboot()
  await untilAnswering(guest)
  const leftovers = await guest.run(`skein daemon --uninstall --purge >/dev/null
    ls -d /var/lib/skein /usr/local/bin/skein 2>/dev/null || grep -lx conmon /proc/*/comm || :`)
  t.is(leftovers, '')
})
