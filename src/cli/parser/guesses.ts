/**
 * Commands that users type out of habit from Docker, Compose, kubectl, Nomad or Uncloud, and the
 * commands that do those jobs here. A guess is only ever suggested, never run. It must be typed
 * exactly, so a typo cannot lead to a destructive command (`destructive-commands.ts`).
 */

/**
 * The command to suggest, and a remark on how it differs. The user's argument replaces a
 * placeholder in braces. A bare placeholder stays, because the other tool names the object
 * differently: Compose's `web` is the service `shop_web`.
 */
type Advice = readonly [line: string, note?: string]

const STACK_NOTE = "'skein stack ls' lists the stacks."

/** Each key lists guesses, separated by commas. */
const ADVICE: Readonly<Record<string, Advice>> = {
  'up, compose, compose up, apply, job run': [
    'deploy',
    'It deploys the Compose file in this directory, or the one that --file names.',
  ],
  'plan, diff, job plan': ['deploy --dry-run'],
  'down, compose down, compose rm': ['stack rm STACK', `It keeps the volumes. ${STACK_NOTE}`],
  'compose ps': ['stack ps STACK', STACK_NOTE],
  'compose ls': ['stack ls'],
  'compose config': ['stack config --compose-file FILE'],
  'compose logs': ['stack logs STACK', STACK_NOTE],
  'compose exec': ['exec -it STACK_SERVICE.1 COMMAND'],
  'compose restart': ['service update --force STACK_SERVICE'],
  'compose stop, compose kill, compose pause': ['service scale STACK_SERVICE=0'],
  'compose start, compose unpause, compose scale': ['service scale STACK_SERVICE=REPLICAS'],
  'compose run, create': ['run IMAGE'],
  'compose build, buildx, buildx build': ['build PATH'],
  'compose pull': ['pull IMAGE'],
  'compose push': ['push IMAGE'],
  'compose version': ['version'],
  'stack create, stack update': ['stack deploy --compose-file FILE {STACK}'],
  'stack status': ['stack ps {STACK}'],

  'ls, list, get, get services, get svc, get deployments, job': ['service ls'],
  'service restart, rollout restart, job restart': [
    'service update --force {SERVICE}',
    'It replaces the tasks in a rolling update.',
  ],
  'service stop, job stop': ['service scale {SERVICE}=0'],
  'service start': ['service scale {SERVICE}=REPLICAS'],
  'update, edit, service edit, set image': ['service update --image IMAGE SERVICE'],
  'rollback, rollout undo, job revert': ['service rollback {SERVICE}'],
  'service status, rollout, rollout status, job status': ['service ps {SERVICE}'],
  'describe, describe pod, describe service, describe deployment': ['explain {SERVICE}'],
  'service exec, alloc exec, shell': ['exec -it SERVICE.1 COMMAND'],
  'proxy, tunnel, forward, service port-forward': ['port-forward {SERVICE} PORT'],
  'alloc logs': ['logs SERVICE'],
  'network connect': ['service update --network-add NETWORK SERVICE'],
  'network disconnect': ['service update --network-rm NETWORK SERVICE'],
  'secret update, secret edit': ['secret rotate {SECRET} FILE'],
  'config update, config edit': ['config rotate {CONFIG} FILE'],
  'get secrets': ['secret ls'],
  'get configmaps': ['config ls'],

  'container, container ls, container list, container ps, get pods, get po, alloc': ['ps'],
  'container run, container create': ['run IMAGE'],
  'container exec': ['exec CONTAINER COMMAND'],
  'container cp, compose cp': ['cp SRC_PATH DEST_PATH'],
  ...Object.fromEntries(
    ['attach', 'inspect', 'kill', 'logs', 'restart', 'rm', 'start', 'stop', 'wait'].map((verb) => [
      `container ${verb}`,
      [`${verb} {CONTAINER}`],
    ]),
  ),

  'node drain, drain': ['node update --availability drain {NODE}'],
  'node cordon, node pause, cordon': ['node update --availability pause {NODE}'],
  'node uncordon, node undrain, node activate, uncordon': [
    'node update --availability active {NODE}',
  ],
  'node label, label': ['node update --label-add KEY=VALUE NODE', "See also 'skein help labels'."],
  'node status, get nodes, server members': ['node ls'],
  'describe node': ['node inspect --pretty {NODE}'],
  'node add, node create, node join, machine join': ['machine add USER@HOST'],
  'init, install, cluster init, cluster create, machine create': [
    'machine init USER@HOST',
    "To create a swarm on this machine, run 'skein swarm init'.",
  ],
  'agent, server': ['daemon'],
  backup: ['swarm backup {FILE}', "For the data in a volume, use 'skein volume backup'."],

  'dashboard, web, gui, console': ['ui'],
  'health, cluster, cluster-info, cluster status, swarm status': ['status'],
  'top, top pods, compose top, compose stats, container stats, service stats': ['stats'],
  'top nodes, node stats': ['stats --by node'],
  'bugreport, diagnostics, operator debug': ['support-bundle'],
  'get events, compose events': ['events'],
  'ctx, ctx ls, config get-contexts': ['context ls'],
  'ctx use, context switch, config use-context': ['context use {CONTEXT}'],
  'config current-context': ['context show'],
  labels: ['help labels'],
  'commands, all': ['help commands'],

  ...Object.fromEntries(
    ['service', 'stack', 'node', 'secret', 'config', 'volume', 'network', 'context'].map((kind) => [
      `${kind} delete, delete ${kind}`,
      [`${kind} rm {${kind.toUpperCase()}}`],
    ]),
  ),
}

export const GUESSES: ReadonlyMap<string, Advice> = new Map(
  Object.entries(ADVICE).flatMap(([keys, advice]) => keys.split(', ').map((key) => [key, advice])),
)

export interface Guess {
  /** The words that were recognised, such as `node drain`. */
  readonly typed: string
  /** The command to suggest, without `skein`. */
  readonly line: string
  readonly notes: readonly string[]
}

/** Flags and forms such as `deployment/web` mean something else here, so only names carry over. */
const PLAIN_NAME = /^\w[\w.-]*$/

/** @param words a command line that names no command, without its global flags */
export function findGuess([first = '', ...rest]: readonly string[]): Guess | undefined {
  // Flags may precede the subcommand, as in `compose -f prod.yaml up`.
  const candidates = rest[0]?.startsWith('-') === true ? rest : rest.slice(0, 1)
  const index = candidates.findIndex((word) => GUESSES.has(`${first} ${word}`))
  const typed = index === -1 ? first : `${first} ${rest[index]}`
  const [template, note] = GUESSES.get(typed) ?? []
  if (template === undefined) return undefined
  const args = rest.filter((_, position) => position !== index)
  const [name = ''] = args
  const isKept = template.includes('{') && args.length === 1 && PLAIN_NAME.test(name)
  const isLeftOut = !isKept && args.some((word) => word !== '--help' && word !== '-h')
  return {
    typed,
    line: template.replace(/\{(\w+)\}/, isKept ? name : '$1'),
    notes: [
      ...(note === undefined ? [] : [note]),
      ...(isLeftOut ? ['Your other arguments are left out, because they may differ there.'] : []),
    ],
  }
}
