import { useState } from 'preact/hooks';
import { t } from '../i18n';
import { formatClock } from '../i18n/format';

export interface Series {
  name: string;
  /** One value for each time; undefined leaves a gap. */
  values: (number | undefined)[];
}

interface ChartProps {
  title: string;
  times: number[];
  series: Series[];
  format: (value: number) => string;
  /** Shown while there are samples but no values. */
  idleText?: string;
}

/** The smallest of 1, 2, 4, 6, 8 and 10 times a power of ten that is not below `value`. */
function roundUp(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 4, 6, 8].find((step) => step * power >= value) ?? 10);
}

/** The runs of consecutive values, as points in a 100 by 100 box. */
function runs(values: Series['values'], x: (index: number) => number, top: number) {
  const found: [number, number][][] = [];
  values.forEach((value, index) => {
    if (value === undefined) return;
    if (values[index - 1] === undefined) found.push([]);
    found.at(-1)?.push([x(index), 100 - (value / top) * 100]);
  });
  return found;
}

export function Chart({ title, times, series, format, idleText }: ChartProps) {
  const [hover, setHover] = useState<number>();
  const values = series.flatMap((each) => each.values).filter((value) => value !== undefined);
  const top = roundUp(Math.max(0, ...values) || 1);
  const [first = 0, last = 0] = [times[0], times.at(-1)];
  const x = (index: number) => (((times[index] ?? 0) - first) / (last - first || 1)) * 100;
  const shown = hover === undefined ? times.length - 1 : times.findLastIndex((_, index) => x(index) <= hover);
  const hasData = times.length > 1 && values.length > 0;
  const onPointerMove = (event: PointerEvent & { currentTarget: Element }) => {
    const box = event.currentTarget.getBoundingClientRect();
    setHover(((event.clientX - box.left) / box.width) * 100);
  };
  return (
    <figure class="card chart" aria-label={title}>
      <figcaption>
        <h2>{title}</h2>
        <div class="legend">
          {series.map(({ name, values: { [shown]: value } }, index) => (
            <span class={`series-${index}`}>
              {name} <b>{value === undefined ? '–' : format(value)}</b>
            </span>
          ))}
        </div>
      </figcaption>
      {hasData ? (
        <div class="plot">
          <div class="y-axis">
            <span>{format(top)}</span>
            <span>{format(top / 2)}</span>
            <span>0</span>
          </div>
          <svg
            viewBox="0 0 100 100"
            preserveAspectRatio="none"
            onPointerMove={onPointerMove}
            onPointerLeave={() => setHover(undefined)}
          >
            <path class="grid-lines" d={`M0 0H100M0 50H100M0 100H100${hover === undefined ? '' : `M${x(shown)} 0V100`}`} />
            {series.map((each, index) =>
              runs(each.values, x, top).map((points) => (
                <g class={`series-${index}`}>
                  <path class="area" d={`M${points[0]?.[0]} 100L${points.join(' ')}V100Z`} />
                  <path class="line" d={`M${points.join(' ')}h0`} />
                </g>
              )),
            )}
          </svg>
          <div class="x-axis">
            <span>{formatClock(first)}</span>
            <span>{formatClock(times[shown] ?? last)}</span>
          </div>
        </div>
      ) : (
        <p class="plot waiting">{(times.length > 1 && idleText) || t('Collecting samples…')}</p>
      )}
    </figure>
  );
}
