//! Limits the layers of system packages that one app has a host build. Any list of packages is a new layer, and an unused one stays
//! for hours.

use std::collections::BTreeMap;

use host_types::{ApiError, AppId, Fault};
use stack::UNUSED_PACKAGES_AGE_MAX;
use stdx::Instant;

use crate::limits::{PACKAGE_LAYERS_BYTES_MAX, PACKAGE_LAYERS_MAX};

/// The layers whose build began within the retention of unused ones.
#[derive(Debug, Default)]
pub(crate) struct PackageLayers {
    builds: BTreeMap<u64, Build>,
    next: u64,
}

#[derive(Debug)]
struct Build {
    app: AppId,
    layer: String,
    began: Instant,
    bytes: u64,
}

impl PackageLayers {
    /// Count a build at the largest size of a layer, and return its number for [`PackageLayers::finish`]. A request for a
    /// layer that is counted already gets none.
    ///
    /// # Errors
    /// If the app has reached a limit.
    pub(crate) fn begin(&mut self, app: &AppId, layer: String, now: Instant) -> Result<Option<u64>, ApiError> {
        self.builds.retain(|_, build| now.since(build.began) < UNUSED_PACKAGES_AGE_MAX);
        if self.builds.values().any(|build| build.layer == layer) {
            return Ok(None);
        }
        let own = Vec::from_iter(self.builds.values().filter(|build| build.app == *app));
        if own.len() >= PACKAGE_LAYERS_MAX
            || own.iter().map(|build| build.bytes).sum::<u64>() >= PACKAGE_LAYERS_BYTES_MAX
        {
            let text = format!(
                "an app can have {PACKAGE_LAYERS_MAX} sets of system packages installed in {} hours, with {} GiB in all",
                UNUSED_PACKAGES_AGE_MAX.as_secs() / 3_600,
                PACKAGE_LAYERS_BYTES_MAX >> 30
            );
            return Err(Fault::OverLimit.error(text).hint("use the packages of an earlier build, or push again later"));
        }
        self.next += 1;
        let bytes = stack::recipe::PACKAGES_KIB_MAX << 10;
        self.builds.insert(self.next, Build { app: app.clone(), layer, began: now, bytes });
        Ok(Some(self.next))
    }

    /// Record the size of a build's layer. A failed build has none, and does not count.
    pub(crate) fn finish(&mut self, number: u64, bytes: Option<u64>) {
        if let Some((build, bytes)) = self.builds.remove(&number).zip(bytes) {
            self.builds.insert(number, Build { bytes, ..build });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_is_limited_in_count_and_in_bytes_until_its_layers_expire() {
        let [shop, blog] = ["shop", "blog"].map(|name| AppId::parse(name).unwrap());
        for (bytes, expected) in [(Some(1 << 20), 50), (Some(1 << 30), 15), (None, 100)] {
            let mut layers = PackageLayers::default();
            let mut build = |name: &u32| {
                layers
                    .begin(&shop, name.to_string(), Instant::START)
                    .map(|number| layers.finish(number.unwrap(), bytes))
            };
            assert_eq!((0..100).take_while(|name| build(name).is_ok()).count(), expected);
            layers.begin(&blog, "other".into(), Instant::START).unwrap();
            layers.begin(&shop, "later".into(), Instant::START.after(UNUSED_PACKAGES_AGE_MAX)).unwrap();
        }
    }

    #[test]
    fn unfinished_layers_count_once_at_the_largest_size() {
        let (mut layers, shop) = (PackageLayers::default(), AppId::parse("shop").unwrap());
        let mut begin = |name: u32| layers.begin(&shop, name.to_string(), Instant::START);
        assert_eq!((0..100).take_while(|name| begin(*name).is_ok()).count(), 5);
        assert_eq!(begin(0).unwrap(), None);
    }
}
