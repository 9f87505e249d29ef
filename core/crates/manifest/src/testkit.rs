//! Loads the example application `examples/shop` for the tests of the machines.

/// Defines the module `shop` in the tests of a crate of the core. It is a macro, because the example is not a part of this
/// package, and the core reads no files at run time.
#[doc(hidden)]
#[macro_export]
macro_rules! shop_fixture {
    () => {
        $crate::shop_fixture!(
            "app.yaml",
            "aggregates/order.yaml",
            "aggregates/stock.yaml",
            "projections/open_orders.yaml",
            "projections/order_summary.yaml",
            "projections/stock_level.yaml",
            "sagas/checkout.yaml",
            "effects/charge_card.yaml",
            "effects/refund_card.yaml",
            "effects/send_receipt.yaml",
            "effects/ship_parcel.yaml",
        );
    };
    ($($path:literal,)+) => {
        #[allow(clippy::disallowed_types, reason = "only tests share the lock")]
        mod shop {
            use std::collections::BTreeMap;
            use std::sync::{Mutex, PoisonError};
            use $crate::manifest::{App, SourceFile};

            /// The applications that were loaded, by their changed files. Loading takes longer than most tests.
            static LOADED: Mutex<BTreeMap<String, App>> = Mutex::new(BTreeMap::new());

            /// The files of the example application, without `types: strict`: most added manifests have no schemas.
            pub(crate) fn shop_files() -> Vec<SourceFile> {
                vec![$(SourceFile {
                    path: $path.to_owned(),
                    text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../examples/shop/", $path))
                        .replace("types: strict\n", ""),
                }),+]
            }

            /// The example application with more files, or with other versions of its files.
            pub(crate) fn shop_with(files: &[(&str, &str)]) -> App {
                let key = format!("{files:?}");
                let loaded = || LOADED.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(app) = loaded().get(&key) {
                    return app.clone();
                }

                let app = load_shop_with(files);
                loaded().insert(key, app.clone());
                app
            }

            fn load_shop_with(files: &[(&str, &str)]) -> App {
                let mut all = shop_files();
                for (path, text) in files {
                    all.retain(|file| file.path != *path);
                    all.push(SourceFile { path: (*path).to_owned(), text: (*text).to_owned() });
                }
                App::load(&all, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"))
            }
        }
    };
}
