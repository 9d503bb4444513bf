/** The scenarios that run in one process, on a {@link MemorySwarm}. */
import assert from 'node:assert/strict'
import type { TaskSpec } from '../../src/store/specs/spec.ts'
import { serviceSpec } from '../../src/store/testing/fixtures.ts'
import { summarise } from '../statistics.ts'
import { measure, processCpuMs, type Cost } from './cost.ts'
import { MemorySwarm } from './memory-swarm.ts'
import { OVERSIZED, hasPendingReason, isAssigned, servicesFor } from './workloads.ts'
import { untilTasks, verifyPlacement, type Size } from './workloads.ts'

/** Creates services with `size.tasks` replicas in a new swarm, and waits for their assignment. */
export async function place(size: Size, template: TaskSpec): Promise<Cost> {
  await using swarm = await MemorySwarm.start(size.nodes)
  const specs = servicesFor('web', size.tasks, template)
  const cost = await measure(async () => {
    const assigned = untilTasks(swarm.store, size.tasks, isAssigned)
    for (const spec of specs) await swarm.createService(spec)
    await assigned
  })
  await swarm.settle()
  verifyPlacement(swarm.store, specs)
  return cost
}

/** Creates replicas that fit on no node, and waits until each has a reason for being pending. */
export async function leavePending(size: Size): Promise<Cost> {
  await using swarm = await MemorySwarm.start(size.nodes)
  return await measure(() => addPendingTasks(swarm, size.tasks))
}

async function addPendingTasks(swarm: MemorySwarm, tasks: number): Promise<void> {
  const pending = untilTasks(swarm.store, tasks, hasPendingReason)
  for (const spec of servicesFor('oversized', tasks, OVERSIZED)) await swarm.createService(spec)
  await pending
}

async function addServices(swarm: MemorySwarm, count: number): Promise<void> {
  const assigned = untilTasks(swarm.store, count, isAssigned)
  for (let number = 0; number < count; number += 1) {
    await swarm.createService(serviceSpec(`other-${number}`))
  }
  await assigned
}

/** The CPU time of creating one service, in each of three swarms. */
export interface CreationCost extends Pick<Cost, 'pauseMs' | 'pauseCpuMs'> {
  readonly emptyMs: number
  readonly besideServicesMs: number
  readonly besidePendingMs: number
}

/**
 * Creates and removes a one-replica service `samples` times in each of three swarms, and returns
 * the medians. The swarms take turns in one process, so they share the compiled code and any
 * disturbance. An earlier series of the same length warms up the code and measures the pauses,
 * because the timer that measures them would add a constant to each sample.
 */
export async function createOne(
  size: Size & { readonly services: number; readonly samples: number },
): Promise<CreationCost> {
  await using empty = await MemorySwarm.start(size.nodes)
  await using withServices = await MemorySwarm.start(size.nodes)
  await using withPending = await MemorySwarm.start(size.nodes)
  await addServices(withServices, size.services)
  await addPendingTasks(withPending, size.tasks)
  const swarms = [empty, withServices, withPending]
  for (const swarm of swarms) await swarm.settle()

  const { pauseMs, pauseCpuMs } = await measure(() => medianCreationMs(swarms, size.samples))
  const medians = await medianCreationMs(swarms, size.samples)
  const [emptyMs = NaN, besideServicesMs = NaN, besidePendingMs = NaN] = medians
  assert.equal(empty.store.list('tasks').length, 0)
  assert.equal(withServices.store.list('tasks').filter(isAssigned).length, size.services)
  assert.equal(withPending.store.list('tasks').filter(hasPendingReason).length, size.tasks)
  return { emptyMs, besideServicesMs, besidePendingMs, pauseMs, pauseCpuMs }
}

async function medianCreationMs(swarms: readonly MemorySwarm[], count: number): Promise<number[]> {
  const series = swarms.map((swarm) => ({ swarm, samples: new Array<number>() }))
  for (let number = 0; number < count; number += 1) {
    for (const { swarm, samples } of series) samples.push(await creationCpuMs(swarm))
  }
  return series.map(({ samples }) => summarise(samples).median)
}

/** Includes the planning pass that follows the assignment, which must find nothing to do. */
async function creationCpuMs(swarm: MemorySwarm): Promise<number> {
  const startMs = processCpuMs()
  const assigned = untilTasks(swarm.store, 1, isAssigned)
  const id = await swarm.createService(serviceSpec('probe'))
  await assigned
  await swarm.settle()
  const cpuMs = processCpuMs() - startMs
  await swarm.removeService(id)
  return cpuMs
}
