/** The kinds of panel on the dashboard, and their layout. Their types are Grafana's schema. */
import {
  BigValueColorMode,
  BigValueGraphMode,
  BigValueJustifyMode,
  BigValueTextMode,
  FieldColorModeId,
  type FieldConfig,
  type FieldConfigSource,
  GraphDrawStyle,
  type GraphFieldConfig,
  LegendDisplayMode,
  LineInterpolation,
  MappingType,
  type Panel,
  type RowPanel,
  SortOrder,
  StackingMode,
  ThresholdsMode,
  TooltipDisplayMode,
  VisibilityMode,
  VizOrientation,
} from '@grafana/schema';
import type { Options as StatOptions } from '@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen';
import type { Options as GraphOptions } from '@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen';

export const DATA_SOURCE = { type: 'prometheus', uid: '$datasource' } as const;

const GRID_WIDTH = 24;
const PANEL_HEIGHT = 8;

interface Content {
  readonly title: string;
  readonly description: string;
  /** Expressions by their legend. */
  readonly queries: Readonly<Record<string, string>>;
}

function panel(type: 'stat' | 'timeseries', { title, description, queries }: Content): Panel {
  const targets = Object.entries(queries).map(([legendFormat, expr], i) => ({
    refId: String.fromCharCode(65 + i),
    datasource: DATA_SOURCE,
    editorMode: 'code',
    expr,
    legendFormat,
    instant: type === 'stat',
    range: type !== 'stat',
  }));
  return { type, title, description, datasource: DATA_SOURCE, targets };
}

/** A coloured line for each series, with its name and present value. */
function tiles(content: Content, defaults: FieldConfig): Panel {
  const options = {
    colorMode: BigValueColorMode.BackgroundSolid,
    graphMode: BigValueGraphMode.None,
    justifyMode: BigValueJustifyMode.Auto,
    orientation: VizOrientation.Horizontal,
    textMode: BigValueTextMode.ValueAndName,
    text: { titleSize: 14, valueSize: 18 },
    reduceOptions: { calcs: ['lastNotNull'] },
  } satisfies Partial<StatOptions>;
  const color = { mode: FieldColorModeId.Thresholds };
  return { ...panel('stat', content), options, fieldConfig: { defaults: { color, ...defaults }, overrides: [] } };
}

export const GREY = '#6e7079';
/** The colour of a panel without data, which must not look healthy. */
const NO_DATA = { value: null, color: GREY } as const;

/** Counts that should be zero. */
export function counts(content: Content & { readonly noValue: string }): Panel {
  const steps = [NO_DATA, { value: 0, color: 'green' }, { value: 1, color: 'orange' }];
  return tiles(content, {
    unit: 'short',
    noValue: content.noValue,
    thresholds: { mode: ThresholdsMode.Absolute, steps },
  });
}

interface Answer {
  readonly text: string;
  readonly color: string;
  /** A query that returns the rings to which this answer applies. */
  readonly when: string;
}

/** For each ring, the first answer that fits. Rings are sorted by their answer. */
export function question(
  content: Omit<Content, 'queries'> & { readonly legend: string; readonly answers: readonly Answer[] },
): Panel {
  const { legend, answers } = content;
  const cases = answers.map(({ when }, i) => `${i} + 0 * (${when})`);
  const options = Object.fromEntries(answers.map(({ text, color }, index) => [index, { text, color, index }]));
  return tiles(
    { ...content, queries: { [legend]: `sort(\n${cases.join('\nor\n')}\n)` } },
    {
      noValue: 'No fence metrics found',
      mappings: [{ type: MappingType.ValueToText, options }],
      thresholds: { mode: ThresholdsMode.Absolute, steps: [NO_DATA] },
    },
  );
}

const STYLES = {
  lines: { drawStyle: GraphDrawStyle.Line, fillOpacity: 10 },
  steps: {
    drawStyle: GraphDrawStyle.Line,
    lineInterpolation: LineInterpolation.StepAfter,
    lineWidth: 2,
    axisSoftMax: 1,
  },
  bars: { drawStyle: GraphDrawStyle.Bars, fillOpacity: 80, stacking: { mode: StackingMode.Normal }, axisSoftMax: 1 },
} as const satisfies Record<string, GraphFieldConfig>;

/** A fence has a series for every reason, and most stay at zero. */
const HIDE_ZEROS: FieldConfigSource['overrides'][number] = {
  matcher: { id: 'byValue', options: { reducer: 'allIsZero', op: 'gte', value: 0 } },
  properties: [{ id: 'custom.hideFrom', value: { legend: true, tooltip: true, viz: false } }],
};

/** A bar must hold two scrapes, and Prometheus scrapes once a minute by default. */
const BAR_MIN = '2m';

/** Values over time. Without a `unit` they are whole numbers. */
export function graph(style: keyof typeof STYLES, content: Content & { readonly unit?: string }): Panel {
  const options = {
    legend: { showLegend: true, displayMode: LegendDisplayMode.List, placement: 'bottom', calcs: [] },
    tooltip: { mode: TooltipDisplayMode.Multi, sort: SortOrder.Descending },
  } satisfies GraphOptions;
  const defaults: FieldConfig = {
    ...(content.unit === undefined ? { decimals: 0 } : { unit: content.unit }),
    min: 0,
    color: { mode: FieldColorModeId.PaletteClassic },
    custom: { ...STYLES[style], showPoints: VisibilityMode.Never } satisfies GraphFieldConfig,
  };
  return {
    ...panel('timeseries', content),
    ...(style === 'bars' ? { interval: BAR_MIN, maxDataPoints: 60 } : {}),
    options,
    fieldConfig: { defaults, overrides: [HIDE_ZEROS] },
  };
}

/** Puts the panels of each row side by side under its title. */
export function layOut(rows: Readonly<Record<string, readonly Panel[]>>): (Panel | RowPanel)[] {
  let id = 0;
  return Object.entries(rows).flatMap(([title, panels], row) => {
    const y = row * (PANEL_HEIGHT + 1);
    const w = GRID_WIDTH / panels.length;
    const head: RowPanel = {
      id: ++id,
      type: 'row',
      title,
      collapsed: false,
      panels: [],
      gridPos: { x: 0, y, w: GRID_WIDTH, h: 1 },
    };
    return [
      head,
      ...panels.map((one, i): Panel => ({ id: ++id, ...one, gridPos: { x: i * w, y: y + 1, w, h: PANEL_HEIGHT } })),
    ];
  });
}
