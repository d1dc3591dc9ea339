// The cluster report, and the rates and latencies between two reports.
import { call } from '../../api/transport';

const MAX_SAMPLES = 150;

interface Histogram {
  count: number;
  sum: number;
  /** Upper bounds in seconds, with cumulative counts. */
  buckets: [number, number][];
}

interface Counters {
  reads: number;
  writes: number;
  latency: Histogram;
  fsync: Histogram;
}

export interface Member {
  id: string;
  name: string;
  endpoint: string;
  learner: boolean;
  up: boolean;
  status: {
    version: string;
    reeveVersion: string | null;
    leader: boolean;
    term: number;
    revision: number;
    lag: number | null;
    size: number;
    quota: number;
    /** The percentage of the quota that does not give way to writes by itself. */
    pressure: number;
    keys: number | null;
    space: {
      current: number;
      history: number;
      historySeconds: number | null;
      growth: number;
      secondsUntilFull: number | null;
    } | null;
    settings: { name: string; value: string; source: string }[];
  } | null;
  counters: Counters | null;
  certificates: { subject: string; expires: number }[];
}

/** An English text, with the identifier and the parameters from which a translation is made. */
export interface Phrase {
  id: string;
  english: string;
  parameters: Record<string, Phrase | string>;
}

export interface Report {
  members: Member[];
  alarms: { member: string; type: string }[];
  findings: { severity: 'problem' | 'warning' | 'note'; text: Phrase; advice: Phrase }[];
}

interface Latency {
  mean: number;
  p99: number;
}

export interface Sample {
  time: number;
  reads?: number;
  writes?: number;
  latency?: Latency;
  fsync?: Latency;
}

export interface Timeline {
  time: number;
  report: Report;
  samples: Sample[];
}

type Pair = [before: Counters, after: Counters];

const increase = (pairs: Pair[], read: (counters: Counters) => number) =>
  pairs.reduce((sum, [before, after]) => sum + read(after) - read(before), 0);

/** The 99th percentile is interpolated within its bucket, as Prometheus does. */
function latency(pairs: Pair[], name: 'latency' | 'fsync'): Latency | undefined {
  const count = increase(pairs, (counters) => counters[name].count);
  if (count <= 0) return undefined;
  const mean = increase(pairs, (counters) => counters[name].sum) / count;
  const bounds = pairs.map(([, after]) => after[name].buckets).find((buckets) => buckets.length) ?? [];
  let [lower, below] = [0, 0];
  for (const [bound] of bounds) {
    const within = increase(pairs, (counters) => counters[name].buckets.findLast(([each]) => each <= bound)?.[1] ?? 0);
    if (within >= count * 0.99) return { mean, p99: lower + ((bound - lower) * (count * 0.99 - below)) / (within - below) };
    [lower, below] = [bound, within];
  }
  return { mean, p99: lower };
}

function sample(previous: Timeline, report: Report, time: number): Sample {
  const pairs = report.members.flatMap(({ id, counters: after }): Pair[] => {
    const before = previous.report.members.find((member) => member.id === id)?.counters;
    // Counters start again from zero when a member restarts.
    const isComparable =
      before && after && after.reads >= before.reads && after.writes >= before.writes && after.fsync.count >= before.fsync.count;
    return isComparable ? [[before, after]] : [];
  });
  if (!pairs.length) return { time };
  const rate = (name: 'reads' | 'writes') => (increase(pairs, (counters) => counters[name]) * 1000) / (time - previous.time);
  return {
    time,
    reads: rate('reads'),
    writes: rate('writes'),
    latency: latency(pairs, 'latency'),
    fsync: latency(pairs, 'fsync'),
  };
}

export async function extendTimeline(previous?: Timeline): Promise<Timeline> {
  const time = Date.now();
  const report = await call<Report>('cluster');
  report.members.sort((a, b) => a.name.localeCompare(b.name));
  return { time, report, samples: previous ? [...previous.samples.slice(1 - MAX_SAMPLES), sample(previous, report, time)] : [] };
}
