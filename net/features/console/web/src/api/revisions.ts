// Sets of revisions, written as 1041-1100,1102.

/** The first and last revision of each range. */
export type Revisions = [first: number, last: number][];

export function parseRevisions(text: string): Revisions | undefined {
  const ranges = text.split(',').map((part): Revisions[0] => {
    const [, first, last = first] = /^\s*(\d+)(?:-(\d+))?\s*$/.exec(part) ?? [];
    return [Number(first), Number(last)];
  });
  return ranges.every(([first, last]) => 0 < first && first <= last) ? ranges : undefined;
}

/** Tests revisions for membership, in ascending order. A burst that interleaves with other writes has thousands of ranges. */
export function ascendingMatcher(revisions: Revisions): (revision: number) => boolean {
  const remaining = revisions.toSorted(([a], [b]) => b - a);
  return (revision) => {
    while ((remaining.at(-1)?.[1] ?? Infinity) < revision) remaining.pop();
    return (remaining.at(-1)?.[0] ?? Infinity) <= revision;
  };
}

export function formatRevisions(revisions: Iterable<number>): string {
  const ranges: Revisions = [];
  for (const revision of [...revisions].sort((a, b) => a - b)) {
    const range = ranges.at(-1);
    if (range && revision <= range[1] + 1) range[1] = revision;
    else ranges.push([revision, revision]);
  }
  return ranges.map(([first, last]) => (first === last ? first : `${first}-${last}`)).join();
}
