/** Installs a bare machine from the single executable. */
import type { ExecutionContext } from 'ava'
import type { DebianGuest } from './debian/debian-guest.ts'
import { BUILD_FOLDER } from './debian/skein-package.ts'

/** Fails unless the guest lacks Skein's programs, and any means to get them. */
export const ASSERT_BARE = `for program in crun runc conmon ip nft restic keepalived; do
    is "$(command -v $program || echo none)" none
  done
  is "$(apt-get indextargets)" ''
  is "$(cut -f2 /proc/net/route | grep -c ^00000000 || :)" 0`

/** Waits until the service answers. The machine has no curl. */
export async function untilAnswering(guest: DebianGuest): Promise<void> {
  await guest.run(`request() (
      exec 5<>/dev/tcp/${guest.address}/8080 && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&5 && grep replica <&5
    )
    eventually request`)
}

/** Leaves a service running on port 8080. */
export async function installBareMachine(t: ExecutionContext, guest: DebianGuest): Promise<void> {
  await guest.run(`${ASSERT_BARE}
    '/mnt/host${BUILD_FOLDER}/skein' daemon --install
    skein swarm init
    skein image load --input '/mnt/host${BUILD_FOLDER}/hello.tar'
    skein service create --name web --replicas 2 -p 8080:80 hello:1
    is "$(skein exec web.1 echo text)" text`)
  await untilAnswering(guest)
  const label = await guest.run('skein exec web.1 cat /proc/self/attr/current')
  t.regex(label, /^docker-default \(enforce\)|:container_t:/)
  const report = await guest.run('skein doctor')
  t.regex(report, /^ok +programs: carried by Skein: crun .*conmon .*iproute2, nftables .*restic/m)
  // A minimal Debian testing has no mount.
  const hasMount = (await guest.run('command -v mount || :')).trim() !== ''
  const source = hasMount ? 'from this host' : 'carried by Skein'
  t.regex(report, new RegExp(`^ok +programs: ${source}: .*\\bmount\\b`, 'm'))
}
