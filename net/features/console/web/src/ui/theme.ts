// The page follows the system's color scheme until the user chooses one.

const systemIsDark = matchMedia('(prefers-color-scheme: dark)');

export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem('theme') ?? (systemIsDark.matches ? 'dark' : 'light');
}

export function toggleTheme() {
  localStorage.setItem('theme', document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark');
  applyTheme();
}

systemIsDark.addEventListener('change', applyTheme);
