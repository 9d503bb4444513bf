/** Turns problems into sentences. The list itself comes from the daemon, as for `skein status`. */
import type { ProblemKind } from '../../../../api/problems/problem-kinds.ts'
import type { Problem } from '../../../../api/problems/problem.ts'

type Headline = (subject: string, state: string, site?: string) => string

/** A headline is optional for the kinds of features. */
const HEADLINES: Readonly<Record<ProblemKind, Headline> & Record<string, Headline>> = {
  'node-error': (node, state) => {
    if (state === 'inactive') return `${node} is not part of a swarm`
    return state === 'locked' ? `${node} is locked` : `${node} cannot take part in the swarm`
  },
  'quorum-lost': () => 'The managers have lost quorum',
  'quorum-at-risk': () => 'The swarm cannot afford to lose a manager',
  'no-leader': () => 'The swarm has no leader',
  'no-manager-candidate': () => 'The swarm has too few candidates for manager',
  'manager-replaced': (node) => `Node ${node} is no longer a manager`,
  'site-offline': (subject, state, site) => `${sitesAre(subject, site)} ${state}`,
  'site-unconfirmed': (subject, _state, site) => `${sitesAre(subject, site)} not responding`,
  'clock-skew': (node) => `The clock of ${node} differs from the others`,
  'clock-behind': (node) => `The clock of ${node} has jumped back`,
  'node-down': (node, state) => `Node ${node} is ${state === 'down' ? state : 'not ready'}`,
  'node-cloned': (node) => `Two machines run as node ${node}`,
  'node-unconfirmed': (node) => `The state of node ${node} is unknown`,
  'node-degraded': (node) => `Part of node ${node} is not working`,
  'node-refuses-tasks': (node) => `Node ${node} refuses tasks`,
  'node-unavailable': (node, state) =>
    `Node ${node} is ${state === 'drain' ? 'drained' : 'paused'}`,
  'loop-failing': (node) => `Background work keeps failing on node ${node}`,
  'port-unserved': (service) => `No node serves a port of ${service}`,
  'unclean-restart': (node) => `Node ${node} restarted unexpectedly`,
  'node-limited': (node) => `Node ${node} lacks something that its services need`,
  'floating-ip-unusable': (node) => `Node ${node} cannot use its floating address`,
  'disk-nearly-full': (node) => `The disk of ${node} is nearly full`,
  'tpm-unlock-failing': (node) => `Manager ${node} may stay locked after a restart`,
  'identity-invalid': (node) => `Tasks on ${node} have no valid identity`,
  'last-image-copy': (image, state) => `Image ${image} is ${state}`,
  'trust-expiry': (_subject, state) =>
    `The trust repository ${state === 'expired' ? 'has expired' : 'expires soon'}`,
  'deployment-incomplete': (stack) => `The deployment of ${stack} has not succeeded`,
  'upgrade-stopped': (upgrade) => `The ${upgrade} has stopped`,
  'volume-missing': (service) => `The data of ${service} is missing`,
  'volume-diverged': (service) => `Another node has writes that ${service} lacks`,
  'volume-off-site': (service) => `Service ${service} has data on a node that has left its site`,
  'volume-split': (service) => `Service ${service} does not see the files of a shared volume`,
  'volume-moved': (service) => `Service ${service} has moved without its latest data`,
  'volume-move-stuck': (service) => `The volumes of ${service} cannot be moved`,
  'volume-copy-failing': (service) => `The volumes of ${service} are not being copied`,
  'backup-failing': (subject) => `The backup of ${subject} is failing`,
  'backup-damaged': (subject) => `The ${subject} is damaged`,
  'backup-unchecked': (subject) => `The ${subject} cannot be checked`,
  'backup-overdue': (subject) => `The backup of ${subject} is overdue`,
  'channel-behind': (stack) => `Stack ${stack} lacks the newest version of its channel`,
  'channel-unreachable': (stack) => `The channel of stack ${stack} cannot be read`,
  'standby-missing': (service) => `Service ${service} has no standby`,
  'standby-unready': (service) => `A standby of ${service} is not ready`,
  'standby-copy-failing': (service) => `A standby of ${service} is not getting new data`,
  'standby-data-kept': (service) => `Some writes of ${service} were set aside after a takeover`,
  'standby-data-removed': (service) => `Old data of ${service} was removed to make room for a copy`,
  'standby-rollback': (service) => `A takeover has left writes of ${service} behind`,
  'standby-copy-old': (service) => `${service} has only an old copy of its data`,
  'task-held': (service) => `An operator has stopped a task of ${service}`,
  'service-held': (service) => `Service ${service} is waiting for its data`,
  'rollout-failed': (service) => `The update of ${service} has failed`,
  'canary-blocked': (service) => `The update of ${service} is waiting for its canaries`,
  'update-outstanding': (service) => `Some nodes lack the update of ${service}`,
  'job-failed': (job) => `Job ${job} has failed`,
  'schedule-blocked': (job) => `Job ${job} is not running on schedule`,
  'policy-violation': (service, state) => `Service ${service} ${state}`,
  'crash-loop': (service) => `Service ${service} keeps crashing`,
  'replicas-missing': (service, state) =>
    `Service ${service} has ${state.replace('/', ' of ')} ${state.endsWith('/1') ? 'replica' : 'replicas'} running`,
  'task-problem': (service) => `A task of ${service} has a problem`,
  'rebalance-paused': (service) => `Rebalancing of ${service} is paused`,
  'check-failing': (check) => `The ${check} is failing`,
}

/** The problem of several sites has no `Site`, and their number as its subject. */
function sitesAre(subject: string, site: string | undefined): string {
  if (site !== undefined) return `Site ${subject} is`
  return `${subject} ${subject.endsWith('s') ? 'are' : 'is'}`
}

export function problemHeadline({
  Kind,
  Subject,
  State,
  Site,
}: Pick<Problem, 'Kind' | 'Subject' | 'State' | 'Site'>): string {
  // A newer daemon may report kinds that this page does not know.
  return HEADLINES[Kind]?.(Subject, State, Site) ?? `${Subject}: ${State}`
}

/** A command runs to the end of its clause. Punctuation inside quotes does not end it. */
const COMMAND = /(\bskein (?:'[^']*'|[^'])*?)(?=[,;] |\)| \(| (?:on|there|and|or|to) |$)/

/** Splits advice into prose, at even indexes, and commands, at odd ones. */
export function adviceParts(advice: string): readonly string[] {
  return advice.split(COMMAND)
}
