export { default } from 'vitepress/theme-without-fonts';

// Import our styles last, so that they override the theme's.
import './style.css';
