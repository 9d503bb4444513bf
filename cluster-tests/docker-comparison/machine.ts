/**
 * The machine that an engine under comparison runs on: private network, mount and UTS namespaces
 * that look the same for both engines and on every computer. It has no route to the outside.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'

export const HOST_NAME = 'node1'
export const HOST_ADDRESS = '198.51.100.1'
/** The name server in the machine's `resolv.conf`. Nothing listens there unless a test does. */
export const UPSTREAM_DNS = '198.51.100.53'

const NAMESPACES = ['--net', '--mount', '--uts']

/**
 * Mounts are shared, as under systemd, but only within the new namespace. The final `cat` keeps the
 * namespaces alive until the test closes its input.
 */
const SCRIPT = `set -e
  hostname ${HOST_NAME}
  ip link set lo up
  ip link add eth0 type veth peer name eth0-end
  ip link set eth0-end up
  ip link set eth0 up
  ip address add ${HOST_ADDRESS}/24 dev eth0
  ip address add ${UPSTREAM_DNS}/32 dev lo
  ip route add default via 198.51.100.254 dev eth0
  resolv_conf=$(readlink -m /etc/resolv.conf)
  mount -t tmpfs tmpfs /run
  mkdir -p /run/lock "$(dirname "$resolv_conf")"
  echo 'nameserver ${UPSTREAM_DNS}' >/run/test-resolv.conf
  [ -e "$resolv_conf" ] || touch "$resolv_conf"
  mount --bind /run/test-resolv.conf "$resolv_conf"
  mount --make-rshared /
  echo ready
  exec cat >/dev/null`

export class Machine implements Disposable {
  readonly #holder: ChildProcess

  private constructor(holder: ChildProcess) {
    this.#holder = holder
  }

  static async create(): Promise<Machine> {
    const holder = spawn('unshare', [...NAMESPACES, 'sh', '-c', SCRIPT], {
      env: { PATH: SYSTEM_PATH },
    })
    await once(holder, 'spawn')
    if ((await text(holder.stdout)).trim() !== 'ready')
      throw new Error(`cannot create the test machine: ${await text(holder.stderr)}`)
    return new Machine(holder)
  }

  /** The command prefix that runs a command on this machine. */
  get prefix(): readonly string[] {
    return ['nsenter', `--target=${this.#holder.pid}`, ...NAMESPACES]
  }

  [Symbol.dispose](): void {
    this.#holder.stdin?.end()
  }
}
