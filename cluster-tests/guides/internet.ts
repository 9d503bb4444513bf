/** Stand-ins for the Internet services that the tutorial uses, on the network of a fleet. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { at } from '../../src/base/assert.ts'
import { HUB_HOST } from '../../src/image/registry/endpoints.ts'
import type { Fleet, Machine } from '../fleet/machines.ts'
import { Pebble } from '../harness/pebble.ts'
import { postgresImage, runtimeImage, traefikImage } from '../harness/program-images.ts'
import { StandInHub } from '../harness/stand-in-hub.ts'

const RESOLVER = '--certificatesresolvers.acme.acme'
const DROP_IN = '/etc/systemd/system/skein.service.d/hub.conf'

/** Starts Docker Hub and Let's Encrypt on the laptop's host, and points `domain` at the nodes. */
export async function startInternet(
  { hosts, laptop }: Fleet,
  nodes: readonly Machine[],
  domain: string,
): Promise<AsyncDisposable> {
  await using cleanup = new AsyncDisposableStack()
  const last = hosts.names.length - 1
  const address = at(hosts.addresses, last)
  const pebble = cleanup.use(
    new Pebble({
      directory: join(laptop.home, 'pebble'),
      namespace: at(hosts.names, last),
      address,
      challengeAddress: at(nodes, 1).address,
    }),
  )
  await pebble.start()
  const addresses = nodes.map((node) => node.address).join(',')
  const settings = [`resolve = ${domain}:443:${addresses}`, `cacert = ${pebble.rootCertificate}`]
  writeFileSync(join(laptop.home, '.curlrc'), `${settings.join('\n')}\nno-progress-meter\n`)

  const hub = cleanup.use(await StandInHub.start(hosts))
  hub.publishLayer('postgres:15', postgresImage())
  hub.publishLayer('oven/bun:1', runtimeImage('bun'))
  const flags = [
    '--global.checknewversion=false',
    `${RESOLVER}.caserver=https://${address}:14000/dir`,
    `${RESOLVER}.cacertificates=/pebble.pem`,
  ]
  const files = { '/pebble.pem': readFileSync(pebble.serverCertificate, 'utf8') }
  hub.publishLayer('traefik:v3.7', traefikImage(flags, files))
  for (const node of nodes) {
    await node.upload(hub.certificate, '/srv/hub.crt')
    await node.run(`echo ${address} ${HUB_HOST} >>/etc/hosts && mkdir $(dirname ${DROP_IN}) &&
      printf '[Service]\\nEnvironment=NODE_EXTRA_CA_CERTS=/srv/hub.crt\\n' >${DROP_IN}`)
  }
  return cleanup.move()
}
