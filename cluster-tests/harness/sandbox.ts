/**
 * Runs a command in a sandbox with its own processes, mounts, `/run` and network. The network has
 * no connection to the outside. Nothing that the command starts or changes affects the host, and
 * everything is torn down when the command exits.
 */

/** The shell keeps running as the init process, so that it reaps orphans. */
const SCRIPT = `
  ip link set lo up
  ip link add eth0 type veth peer name eth0-end && ip link set eth0-end up
  ip address add 192.0.2.2/24 dev eth0 && ip address add fd00::2/64 dev eth0 nodad
  ip link set eth0 up && ip route add default via 192.0.2.1 dev eth0
  mount -t tmpfs tmpfs /run && mkdir /run/lock /run/tmp || exit
  "$@"
  exit $?`

const NAMESPACES = ['--mount', '--net', '--pid', '--ipc', '--uts']

/** Command prefix that runs a command in the sandbox. Requires root. */
export const SANDBOX: readonly [program: string, ...args: string[]] = [
  'unshare',
  ...[...NAMESPACES, '--fork', '--kill-child', '--mount-proc'],
  ...['sh', '-c', SCRIPT, 'sandbox'],
]
