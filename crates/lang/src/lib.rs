//! Pure evaluators with step and size limits: selectors, JSONPath and CEL.
//!
//! Absent on purpose: an async runtime, a clock, files, the network, and logging.
//!
//! This example evaluates a label selector and a JSONPath against an object's labels.
//!
//! ```
//! use coffer_lang::{jsonpath::JsonPath, label_selector::LabelSelector};
//! use coffer_types::Value;
//!
//! let object = Value::from([("labels", Value::from([("app", "shop"), ("tier", "db")]))]);
//! let labels = object.get("labels").and_then(Value::as_object).expect("labels");
//!
//! assert!(LabelSelector::parse("tier in (db, cache), !canary")?.matches(labels));
//! assert_eq!(JsonPath::parse("{.labels.app}")?.find(&object)?, [&Value::from("shop")]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod cel;
pub mod field_selector;
pub mod jsonpath;
pub mod label_selector;
pub mod limits;
pub mod regex;
